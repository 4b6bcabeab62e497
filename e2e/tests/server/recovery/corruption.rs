//! Tests the corruption checks with members whose data differs at the same applied index: the initial check, the
//! periodic check and the compaction hash check.

use std::path::Path;
use std::time::Duration;

use etcd_client::{AlarmAction, AlarmType, Client, Compare, CompareOp, Error as ClientError, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::history::Traffic;
use quorate_e2e::wait::{self, Check};

use crate::recovery::data_loss;

const KEYS: usize = 20;
/// Long enough for several rounds of the periodic corruption check.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const INITIAL_CHECK: &str = "--feature-gates=InitialCorruptCheck=true";
const PERIODIC_CHECK: &str = "--corrupt-check-time=1s";
const COMPACT_HASH_CHECK: [&str; 2] = ["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=1s"];

/// Saves a snapshot in which `key` has the given value. All other keys are fixed.
async fn snapshot(value: &str, file: &Path) {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for n in 0..KEYS {
        client.put(format!("key {n}"), "the same", None).await.unwrap();
    }
    client.put("key", value, None).await.unwrap();
    let ctl = Ctl::etcdctl(Flavour::under_test(), &cluster.endpoints()).unwrap();
    ctl.run(&["snapshot", "save", file.to_str().unwrap()]).await.unwrap().success().unwrap();
}

/// Returns an unstarted cluster whose members have the given values for one key. Raft replication can't repair this
/// divergence.
async fn diverged_cluster(values: [&str; 3], flags: &[&str]) -> Cluster {
    let builder = flags.iter().fold(Cluster::builder(Flavour::under_test(), 3), |builder, flag| builder.flag(*flag));
    let cluster = builder.prepare().unwrap();
    for (member, value) in cluster.members().iter().zip(values) {
        let file = cluster.dir().join(format!("{value}.db"));
        if !file.is_file() {
            snapshot(value, &file).await;
        }
        let (data_dir, peer_url) = (member.data_dir(), member.peer_url());
        let arguments = [
            "snapshot",
            "restore",
            file.to_str().unwrap(),
            "--name",
            member.name(),
            "--data-dir",
            data_dir.to_str().unwrap(),
            "--initial-cluster",
            cluster.initial_cluster(),
            "--initial-advertise-peer-urls",
            &peer_url,
        ];
        let utl = Ctl::etcdutl(Flavour::under_test()).unwrap();
        utl.run(&arguments).await.unwrap().success().unwrap();
    }
    cluster
}

/// Starts all members. Doesn't wait until they are healthy, because an alarm may be raised before that.
async fn launch_diverged(cluster: &mut Cluster) {
    for at in 0..cluster.members().len() {
        cluster.launch(at).unwrap();
    }
    for at in 0..cluster.members().len() {
        wait_for_log(cluster, at, "ready to serve client requests", 1).await;
    }
}

async fn alarmed_members(client: &mut Client) -> Vec<u64> {
    let alarms = client.alarm(AlarmAction::Get, AlarmType::Corrupt, None).await.unwrap();
    alarms.alarms().iter().map(|alarm| alarm.member_id()).collect()
}

async fn member_id(cluster: &Cluster, at: usize) -> u64 {
    let status = cluster.members()[at].client().await.unwrap().status().await.unwrap();
    status.header().unwrap().member_id()
}

async fn wait_for_alarm(cluster: &Cluster, at: usize) -> Vec<u64> {
    let mut client = cluster.members()[at].client().await.unwrap();
    wait::until("a CORRUPT alarm", WAIT_TIMEOUT, async || {
        let found = alarmed_members(&mut client).await;
        Ok(if found.is_empty() { Check::Pending("none".to_owned()) } else { Check::Ready(found) })
    })
    .await
    .unwrap()
}

async fn wait_for_log(cluster: &mut Cluster, at: usize, text: &str, times: usize) {
    wait::until(&format!("{times} times {text:?}"), WAIT_TIMEOUT, async || {
        let count = cluster.member(at).running()?.log().matches(text).count();
        Ok(if count >= times { Check::Ready(()) } else { Check::Pending(format!("{count} times")) })
    })
    .await
    .unwrap();
}

fn is_corrupt_error(outcome: Result<impl Sized, ClientError>) -> bool {
    match outcome {
        Err(ClientError::GRpcStatus(status)) => status.message() == "etcdserver: corrupt cluster",
        _ => false,
    }
}

#[tokio::test]
async fn diverged_member_serves_only_after_being_replaced() {
    let mut cluster = diverged_cluster(["a", "a", "b"], &[INITIAL_CHECK]).await;
    for at in [0, 1] {
        cluster.launch(at).unwrap();
    }
    for at in [0, 1] {
        cluster.member(at).ready().await.unwrap();
    }
    cluster.launch(2).unwrap();
    cluster.member(2).ready().await.unwrap();
    let log = cluster.member(2).running().unwrap().log();
    let (before, after) = log.split_once("found data inconsistency with peers").unwrap();
    assert!(!before.contains("ready to serve client requests") && after.contains("it takes no part until"), "{log}");
    cluster.check_hashes_match().await.unwrap();
    let mut client = cluster.members()[0].client().await.unwrap();
    client.put("after", "", None).await.unwrap();
    assert_eq!(alarmed_members(&mut client).await, Vec::<u64>::new());
}

/// In etcd, the healthy majority would exit too, because any hash mismatch at startup is fatal.
#[tokio::test]
async fn initial_corrupt_check_keeps_majority_serving() {
    let mut cluster = diverged_cluster(["a", "a", "b"], &[]).await;
    for at in [0, 1] {
        cluster.member(at).flag(INITIAL_CHECK);
    }
    cluster.launch_all().await.unwrap();
    for at in [0, 1] {
        wait_for_log(&mut cluster, at, "found hash mismatch", 1).await;
        cluster.member(at).running().unwrap().check_running().unwrap();
    }
}

#[tokio::test]
async fn initial_corrupt_check_fails_on_tie_and_covers_late_peers() {
    let mut cluster = diverged_cluster(["b", "a", "a"], &[INITIAL_CHECK]).await;
    // Two members have different data, and there is no third one to decide which is right.
    cluster.member(0).flag("--feature-gates=InitialCorruptCheck=false");
    for at in [0, 1] {
        cluster.launch(at).unwrap();
    }
    let status = cluster.member(1).running().unwrap().wait_for_exit().await.unwrap();
    assert_eq!(status.code(), Some(1));
    let log = cluster.member(1).running().unwrap().log();
    assert!(log.contains("no more than half of the members agree"), "{log}");

    // Two members with the same data serve. They compare their data with the third member when it starts.
    let mut cluster = diverged_cluster(["a", "a", "b"], &[INITIAL_CHECK]).await;
    for at in [0, 1] {
        cluster.launch(at).unwrap();
    }
    for at in [0, 1] {
        cluster.member(at).ready().await.unwrap();
        wait_for_log(&mut cluster, at, "it could not compare with every member", 1).await;
    }
    cluster.member(2).flag("--feature-gates=InitialCorruptCheck=false");
    cluster.launch(2).unwrap();
    for at in [0, 1] {
        wait_for_log(&mut cluster, at, "found hash mismatch", 1).await;
    }
}

#[tokio::test]
async fn corrupt_alarm_names_diverged_member_and_blocks_writes() {
    let mut cluster = diverged_cluster(["a", "b", "a"], &[PERIODIC_CHECK]).await;
    launch_diverged(&mut cluster).await;
    let diverged_id = member_id(&cluster, 1).await;
    assert_eq!(wait_for_alarm(&cluster, 0).await, [diverged_id]);
    for member in cluster.members() {
        let mut client = member.client().await.unwrap();
        assert!(is_corrupt_error(client.put("key", "value", None).await));
        assert!(is_corrupt_error(client.lease_grant(60, None).await));
        let (code, body) = health::get(member.endpoint().parse().unwrap(), "/readyz").await.unwrap();
        assert_eq!(code, 503);
        assert!(body.contains("[-]data_corruption failed: alarm activated: CORRUPT"), "{body}");
    }
    // Once the diverged member is down, the alarm can be disarmed and must stay off.
    cluster.member(1).kill().unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut client = cluster.members()[leader].client().await.unwrap();
    let ctl = Ctl::etcdctl(Flavour::under_test(), &[cluster.members()[leader].endpoint()]).unwrap();
    wait::until("keys that are served again", WAIT_TIMEOUT, async || {
        // The alarm is disarmed repeatedly, because a comparison that is already running may raise it again.
        ctl.run(&["alarm", "disarm"]).await?.success()?;
        let outcome = client.put("key", "value", None).await;
        Ok(outcome.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(())))
    })
    .await
    .unwrap();
    let log = cluster.member(leader).running().unwrap().log();
    let before = log.matches("finished peer corruption check").count();
    wait_for_log(&mut cluster, leader, "finished peer corruption check", before + 2).await;
    assert_eq!(alarmed_members(&mut client).await, Vec::<u64>::new());
}

#[tokio::test]
async fn corrupt_alarm_names_no_member_without_hash_majority() {
    let mut cluster = diverged_cluster(["a", "b", "c"], &[PERIODIC_CHECK]).await;
    launch_diverged(&mut cluster).await;
    assert_eq!(wait_for_alarm(&cluster, 0).await, [0]);
}

#[tokio::test]
async fn divergent_apply_is_detected_without_periodic_check() {
    let mut cluster = diverged_cluster(["a", "a", "b"], &[]).await;
    cluster.launch_all().await.unwrap();
    let before = data_loss::member_ids(&cluster).await;
    let mut client = cluster.members()[0].client().await.unwrap();
    let written = |value: &str| vec![TxnOp::put("written", value, None)];
    let depends = Txn::new().when([Compare::value("key", CompareOp::Equal, "a")]);
    // Repeat a transaction that has a different result on the diverged member, until that member notices that its
    // checksum of applied writes differs from its peers'.
    //
    // One attempt may not be enough. A restored member takes its initial checksum from the leader's first heartbeat,
    // and misses any divergence before that.
    wait::until("different checksums", WAIT_TIMEOUT, async || {
        // Ignore errors: the diverged member may be the leader, and stop before it responds.
        let _ = client.txn(depends.clone().and_then(written("a")).or_else(written("b"))).await;
        let log = cluster.member(2).running()?.log();
        let is_found = log.contains("found data inconsistency with peers");
        Ok(if is_found { Check::Ready(()) } else { Check::Pending("the same checksums".to_owned()) })
    })
    .await
    .unwrap();
    data_loss::wait_for_rejoin(&mut cluster, 2, &before).await;
}

#[tokio::test]
async fn compact_hash_check_identifies_diverged_member() {
    let mut cluster = diverged_cluster(["a", "a", "b"], &COMPACT_HASH_CHECK).await;
    cluster.launch_all().await.unwrap();
    let diverged_id = member_id(&cluster, 2).await;
    let mut client = cluster.client().await.unwrap();
    let revision = client.put("key", "the same", None).await.unwrap().header().unwrap().revision();
    assert_eq!(alarmed_members(&mut client).await, Vec::<u64>::new());
    // Compaction removes the diverged revisions, so only the stored compaction hashes reveal the mismatch.
    client.compact(revision, None).await.unwrap();
    assert_eq!(wait_for_alarm(&cluster, 0).await, [diverged_id]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn no_false_corrupt_alarm_during_kills_and_compactions() {
    let mut builder = Cluster::builder(Flavour::under_test(), 3).flag(PERIODIC_CHECK).flag(COMPACT_HASH_CHECK[1]);
    builder = builder.flag("--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true");
    let mut cluster = builder.start().await.unwrap();
    let traffic = Traffic::start(&cluster.endpoints(), "load/", 4, 12, rand::random());
    let progress = traffic.progress();
    for round in 0..6 {
        let goal = progress.acknowledged() + 100;
        wait::until("calls between two kills", WAIT_TIMEOUT, async || {
            let now = progress.acknowledged();
            Ok(if now >= goal { Check::Ready(()) } else { Check::Pending(format!("{} to go", goal - now)) })
        })
        .await
        .unwrap();
        let leader = cluster.leader().await.unwrap();
        let mut client = cluster.members()[leader].client().await.unwrap();
        let revision = client.status().await.unwrap().header().unwrap().revision();
        client.compact(revision - 10, None).await.unwrap();
        // The check runs while all members are up, and again while one is down.
        wait_for_log(&mut cluster, leader, "finished peer corruption check", 1).await;
        let victim = if round % 2 == 0 { leader } else { (leader + 1) % 3 };
        cluster.member(victim).kill().unwrap();
        let leader = cluster.leader().await.unwrap();
        wait_for_log(&mut cluster, leader, "finished peer corruption check", 1).await;
        cluster.launch(victim).unwrap();
        cluster.member(victim).ready().await.unwrap();
        assert_eq!(alarmed_members(&mut cluster.client().await.unwrap()).await, Vec::<u64>::new());
    }
    drop(traffic.stop().await.unwrap());
    let mut client = cluster.client().await.unwrap();
    let revision = client.status().await.unwrap().header().unwrap().revision();
    client.compact(revision, None).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    wait_for_log(&mut cluster, leader, "finished compaction hash check", 1).await;
    assert_eq!(alarmed_members(&mut client).await, Vec::<u64>::new());
    cluster.check_hashes_match().await.unwrap();
}

#[tokio::test]
async fn peer_port_serves_hashkv_over_http() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for n in 0..KEYS {
        client.put(format!("key {n}"), "value", None).await.unwrap();
    }
    let expected = client.hash_kv(10).await.unwrap().hash();
    let address = cluster.members()[0].peer_url().trim_start_matches("http://").parse().unwrap();
    let hash_kv = async |body: &str| health::get_with(address, "/members/hashkv", body).await.unwrap();
    let (code, body) = hash_kv(r#"{"revision":10}"#).await;
    let expected =
        format!(r#"{{"header":{{"revision":21}},"hash":{expected},"compact_revision":-1,"hash_revision":10}}"#);
    assert_eq!((code, body.trim_end()), (200, expected.as_str()));
    client.compact(15, None).await.unwrap();
    for (request, expected) in [
        (r#"{"revision":10}"#, "mvcc: required revision has been compacted\n"),
        (r#"{"revision":22}"#, "mvcc: required revision is a future revision\n"),
        (r#"{"revision":"10"}"#, "error unmarshalling request\n"),
        ("", "error unmarshalling request\n"),
    ] {
        assert_eq!(hash_kv(request).await, (400, expected.to_owned()), "{request}");
    }
}
