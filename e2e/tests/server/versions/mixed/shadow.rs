//! Tests what users and etcd see of a mixed member: the comparison, `etcdctl takeover`, versions and hashes.

use std::fs;

use etcd_client::{Client, GetOptions, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_proto::takeover::{Comparison, Stage};
use serde_json::Value;

use super::{Mixed, retry};

const ETCD: usize = 0;
const QUORATE: usize = 1;
const HASHED: &str = "hashed a compaction";
const NO_HASHES: &str = "\netcd_mvcc_hash_rev_duration_seconds_count 0\n";
const DIFFERS: &str = "key history differs from a peer";

/// Overwrites the only key, and returns the revision.
async fn put(client: &mut Client, value: &str) -> i64 {
    client.put("key", value, None).await.unwrap().header().unwrap().revision()
}

/// Compacts, and waits until etcd has finished. With a large database, that can outlast a request's timeout.
async fn compact(mixed: &Mixed, revision: i64) {
    mixed.client(ETCD).await.compact(revision, None).await.unwrap();
    let finished = format!(r#""finished scheduled compaction","compact-revision":{revision},"#);
    retry("etcd's compaction", async || (mixed.logged(ETCD, &finished) > 0).then_some(()).ok_or("running")).await;
}

async fn wait_for_comparison(mixed: &Mixed, expected: Comparison) {
    retry(&format!("{expected:?}"), async || {
        let found = mixed.status(QUORATE).await.comparison;
        if found == Some(expected) { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn wait_for_agreement(mixed: &Mixed, agreed_revision: i64) {
    wait_for_comparison(mixed, Comparison { agreed_revision, ..Default::default() }).await;
}

async fn peer_get(mixed: &Mixed, at: usize, path: &str, body: &str) -> (u16, String) {
    let address = mixed.member(at).peer_url().strip_prefix("http://").unwrap().parse().unwrap();
    retry(path, async || health::get_with(address, path, body).await).await
}

/// Returns the hash and its compact revision, or the HTTP error.
async fn peer_hash(mixed: &Mixed, at: usize, revision: i64) -> Result<[Value; 2], (u16, String)> {
    let (code, body) = peer_get(mixed, at, "/members/hashkv", &format!(r#"{{"revision":{revision}}}"#)).await;
    let json: Value = serde_json::from_str(&body).map_err(|_| (code, body))?;
    Ok(["hash", "compact_revision"].map(|field| json[field].clone()))
}

async fn peer_versions(mixed: &Mixed, at: usize) -> [Value; 2] {
    let json: Value = serde_json::from_str(&peer_get(mixed, at, "/version", "").await.1).unwrap();
    ["etcdserver", "etcdcluster"].map(|field| json[field].clone())
}

async fn assert_refused(mixed: &Mixed, at: usize, line: &str, reason: &str) {
    let output = mixed.etcdctl(at, line).await;
    assert!(output.code != 0 && output.stderr.contains(reason), "{line}: {output:?}");
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text}");
}

#[tokio::test]
async fn shadow_reports_first_differing_revision_without_alarming_etcd() {
    let flags = ["--feature-gates=InitialCorruptCheck=true", "--corrupt-check-time=500ms"];
    let mut mixed = Mixed::start("3.7", 1, &flags).await;
    assert_refused(&mixed, ETCD, "takeover status", "no reachable member reports a takeover").await;
    let mut client = mixed.client(ETCD).await;
    put(&mut client, "old").await;
    let compacted = put(&mut client, "new").await;
    compact(&mixed, compacted).await;
    mixed.add_learner(QUORATE, Flavour::Quorate).await;
    wait_for_agreement(&mixed, compacted).await;
    for number in 1..=20 {
        put(&mut client, &format!("value {number:02}")).await;
    }
    wait_for_agreement(&mixed, compacted + 20).await;
    let log = mixed.member(QUORATE).log_file();
    assert!(!fs::read_to_string(&log).unwrap().contains(DIFFERS));

    drop(client);
    mixed.terminate(ETCD).await;
    mixed.corrupt(ETCD, b"value 13", 0);
    mixed.launch(&[ETCD]).await;

    let planted = compacted + 13;
    let differing_member_id = mixed.ids[&ETCD];
    let difference = Comparison { agreed_revision: planted - 1, differing_revision: planted, differing_member_id };
    wait_for_comparison(&mixed, difference).await;
    retry("the log line", async || fs::read_to_string(&log).unwrap().find(DIFFERS).ok_or("missing")).await;
    let (_, metrics) = mixed.member(QUORATE).get("/metrics").await.unwrap();
    assert_contains(&metrics, &format!("quorate_takeover_differing_revision {planted}\n"));
    assert_contains(&metrics, "quorate_takeover_stage{stage=\"shadow\"} 1\n");
    let status = mixed.etcdctl(ETCD, "takeover status -w table").await.success().unwrap();
    assert_contains(&status, &format!("Data: m1 first differs from m0 at revision {planted}.\n"));
    assert_refused(&mixed, QUORATE, "takeover finalize", &format!("differs at revision {planted}")).await;
    assert_eq!(peer_hash(&mixed, QUORATE, planted).await.unwrap_err().0, 503);

    // Both requests would fail after a CORRUPT alarm. They remove the row that differs.
    let mut client = mixed.client(ETCD).await;
    let newest = put(&mut client, "newest").await;
    compact(&mixed, newest).await;
    wait_for_agreement(&mixed, newest).await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn large_database_is_compared_without_making_etcd_hash_it() {
    for release in ["3.5", "3.6", "3.7"] {
        let mut mixed = Mixed::start(release, 1, &[]).await;
        grow(&mixed).await;
        mixed.client(ETCD).await.put("marked", "original", None).await.unwrap();
        mixed.add_learner(QUORATE, Flavour::Quorate).await;
        let status = async || mixed.etcdctl(ETCD, "takeover status").await.stdout;
        retry("the warning", async || status().await.find("two compactions").ok_or("none")).await;
        let agreed_revision = compact_anew(&mixed).await;
        compact_after_hash(&mixed, 0).await;
        wait_for_agreement(&mixed, agreed_revision).await;
        assert_contains(&mixed.member(ETCD).get("/metrics").await.unwrap().1, NO_HASHES);

        // A restart ends the shadow's pause.
        mixed.terminate(QUORATE).await;
        mixed.terminate(ETCD).await;
        mixed.corrupt(ETCD, b"original", 0);
        mixed.launch(&[ETCD]).await;
        let differing_revision = compact_anew(&mixed).await;
        let hashed = mixed.logged(QUORATE, HASHED);
        mixed.launch(&[QUORATE]).await;
        compact_after_hash(&mixed, hashed).await;
        let differing_member_id = mixed.ids[&ETCD];
        wait_for_comparison(&mixed, Comparison { agreed_revision: 0, differing_revision, differing_member_id }).await;
        assert_contains(&mixed.member(ETCD).get("/metrics").await.unwrap().1, NO_HASHES);
    }
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn large_database_that_lacks_a_revision_is_reported_at_a_compaction() {
    let mut mixed = Mixed::start("3.6", 2, &[]).await;
    // etcd 3.6 rejects this only at the member that receives it.
    let future = GetOptions::new().with_revision(i64::MAX);
    let txn = Txn::new().and_then([TxnOp::put("key", "", None), TxnOp::get("key", Some(future))]);
    mixed.client(QUORATE).await.txn(txn).await.unwrap_err();
    grow(&mixed).await;
    mixed.switch(&[QUORATE], Flavour::Quorate).await;
    let (differing_revision, differing_member_id) = (compact_anew(&mixed).await, mixed.ids[&ETCD]);
    wait_for_comparison(&mixed, Comparison { agreed_revision: 0, differing_revision, differing_member_id }).await;
    assert_contains(&mixed.member(ETCD).get("/metrics").await.unwrap().1, NO_HASHES);

    mixed.remove(ETCD).await;
    assert_contains(&mixed.etcdctl(QUORATE, "takeover finalize").await.success().unwrap(), "Stage: native.");
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn compaction_that_all_reject_starts_no_hash_of_large_database() {
    let mut mixed = Mixed::start("3.6", 2, &[]).await;
    grow(&mixed).await;
    mixed.switch(&[QUORATE], Flavour::Quorate).await;
    let mut client = mixed.client(ETCD).await;
    let revision = put(&mut client, "").await;
    client.compact(revision + 1, None).await.unwrap_err();
    compact(&mixed, revision - 1).await;
    // The member handles the rejected compaction before it hashes that one.
    retry("the member's hash", async || (mixed.logged(QUORATE, HASHED) > 0).then_some(()).ok_or("none")).await;
    assert_contains(&mixed.member(ETCD).get("/metrics").await.unwrap().1, NO_HASHES);
}

/// Fills the database beyond what etcd is asked to hash.
async fn grow(mixed: &Mixed) {
    let mut client = mixed.client(ETCD).await;
    for key in 0..270 {
        client.put(key.to_string(), vec![0; 1 << 20], None).await.unwrap();
    }
}

async fn compact_anew(mixed: &Mixed) -> i64 {
    let mut client = mixed.client(ETCD).await;
    let revision = put(&mut client, "").await;
    compact(mixed, revision).await;
    revision
}

/// Waits until the shadow has hashed more than `hashed` compactions, and compacts again.
async fn compact_after_hash(mixed: &Mixed, hashed: usize) {
    retry("the shadow's hash", async || (mixed.logged(QUORATE, HASHED) > hashed).then_some(()).ok_or("none")).await;
    compact_anew(mixed).await;
}

#[tokio::test]
async fn mixed_voter_serves_only_hashes_that_equal_those_of_etcd() {
    let mut mixed = Mixed::start("3.7", 1, &["--feature-gates=CompactHashCheck=true"]).await;
    mixed.add_learner(QUORATE, Flavour::Quorate).await;
    // Write before the promotion, because a single voter has no elections.
    let mut client = mixed.client(ETCD).await;
    for value in ["2", "3", "4"] {
        put(&mut client, value).await;
    }
    client.delete("key", None).await.unwrap();
    compact(&mixed, 3).await;
    mixed.promote(QUORATE).await;
    mixed.wait_for_stage(Stage::Mixed).await;

    // Compacted, cached by the compaction, ordinary, and in the future.
    for revision in [2, 3, 4, 6] {
        assert_eq!(peer_hash(&mixed, QUORATE, revision).await, peer_hash(&mixed, ETCD, revision).await, "{revision}");
    }
    // No key is live at revision 5.
    assert_eq!(peer_hash(&mixed, QUORATE, 5).await.unwrap_err().0, 503);
}

#[tokio::test]
#[ignore = "needs tools"]
async fn member_keeps_version_of_etcd_until_root_finalizes() {
    let mut mixed = Mixed::start("3.5", 1, &["--bcrypt-cost=4"]).await;
    mixed.add_learner(QUORATE, Flavour::Quorate).await;
    let versions = peer_versions(&mixed, ETCD).await;
    assert_eq!(peer_versions(&mixed, QUORATE).await, versions);
    let snapshot = mixed.cluster.dir().join("snapshot");
    mixed.etcdctl(QUORATE, &format!("snapshot save {}", snapshot.display())).await.success().unwrap();
    assert!(!String::from_utf8_lossy(&fs::read(snapshot).unwrap()).contains("storageVersion"));

    for line in ["user add root:secret", "user add ann:secret", "auth enable"] {
        mixed.etcdctl(ETCD, line).await.success().unwrap();
    }
    // A health check is a linearizable read, so the learner has enabled authentication afterwards.
    mixed.cluster.member(QUORATE).ready().await.unwrap();
    let line = format!("--user=ann:secret --endpoints={} takeover status -w json", mixed.member(ETCD).client_url());
    let status: Value = serde_json::from_str(&mixed.etcdctl(QUORATE, &line).await.success().unwrap()).unwrap();
    assert_eq!((status["stage"].as_str(), &status["etcd_version"]), (Some("shadow"), &versions[0]));
    assert_refused(&mixed, QUORATE, "takeover status", "user name is empty").await;
    assert_refused(&mixed, ETCD, "takeover status", "add --user").await;
    assert_refused(&mixed, QUORATE, "--user=ann:secret takeover status", "add a voter to --endpoints").await;
    assert_refused(&mixed, ETCD, "--user=ann:secret takeover finalize", "permission denied").await;
    assert_refused(&mixed, ETCD, "--user=root:secret takeover finalize", "the takeover: member m0").await;
    mixed.etcdctl(ETCD, "--user=root:secret auth disable").await.success().unwrap();

    mixed.promote(QUORATE).await;
    mixed.wait_for_stage(Stage::Mixed).await;
    mixed.cluster.transfer_leadership(QUORATE).await.unwrap();
    mixed.remove(ETCD).await;
    mixed.wait_for_stage(Stage::Ready).await;
    assert_refused(&mixed, QUORATE, "downgrade enable 3.4", "invalid downgrade target version").await;
    assert_refused(&mixed, QUORATE, "takeover finalize help", "takes no arguments").await;
    assert_eq!(peer_versions(&mixed, QUORATE).await, versions);
    for _ in 0..2 {
        assert_contains(&mixed.etcdctl(QUORATE, "takeover finalize").await.success().unwrap(), "Stage: native.");
    }
    retry("cluster version 3.7", async || {
        let [server, cluster] = peer_versions(&mixed, QUORATE).await;
        if server != versions[0] && cluster == "3.7.0" { Ok(()) } else { Err((server, cluster)) }
    })
    .await;
}
