//! Tests that a cluster turns native only if all members can follow.

use std::fs;

use etcd_client::{Client, ConnectOptions, LeaseGrantOptions, Permission, PutOptions, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_proto::takeover::Stage;

use super::{Mixed, retry};

const VOTER: usize = 0;
/// The voter's periodic comparison skips a Quorate learner.
const LEARNER: usize = 1;
const LEASE: i64 = 7;
/// A TTL in seconds, and its field in a lease's row.
const TTL: (i64, &[u8]) = (1 << 28, b"\x10\x80\x80\x80\x80\x01");

#[tokio::test]
async fn finalize_is_refused_until_keys_leases_users_and_roles_agree() {
    let mut mixed = Mixed::start("3.7", 1, &["--bcrypt-cost=4"]).await;
    let mut client = mixed.client(VOTER).await;
    client.put("key", "some value", None).await.unwrap();
    client.lease_grant(TTL.0, Some(LeaseGrantOptions::new().with_id(LEASE))).await.unwrap();
    client.role_add("reader").await.unwrap();
    client.role_grant_permission("reader", Permission::read("some key")).await.unwrap();
    client.user_add("ann", "secret", None).await.unwrap();
    client.user_grant_role("ann", "root").await.unwrap();
    drop(client);
    mixed.add_learner(LEARNER, Flavour::Upstream).await;
    mixed.terminate(LEARNER).await;

    for part in [b"some value", TTL.1, b"some key", b"$2a$04", b"\x04root"] {
        mixed.corrupt(LEARNER, part, part.len() - 1);
    }
    mixed.swap(LEARNER, Flavour::Quorate).await;
    mixed.terminate(VOTER).await;
    mixed.swap(VOTER, Flavour::Quorate).await;
    assert_differs(&mixed, "keys, leases, users, password hashes, roles").await;

    // The way back is still open. After a kill, etcd has to apply the comparison's entry.
    for flavour in [Flavour::Upstream, Flavour::Quorate] {
        mixed.kill(VOTER);
        mixed.swap(VOTER, flavour).await;
        // A swap purges the log. A learner that lagged would then get a snapshot, and exit because it differs.
        mixed.cluster.member(LEARNER).ready().await.unwrap();
    }

    let mut client = mixed.client(VOTER).await;
    let revision = client.put("key", "new", None).await.unwrap().header().unwrap().revision();
    client.compact(revision, None).await.unwrap();
    assert_differs(&mixed, "leases, users, password hashes, roles").await;
    client.lease_revoke(LEASE).await.unwrap();
    client.user_change_password("ann", "secret").await.unwrap();
    assert_differs(&mixed, "users, roles").await;
    client.user_delete("ann").await.unwrap();
    assert_differs(&mixed, "roles").await;
    client.role_delete("reader").await.unwrap();

    // Changes during the comparison are no difference.
    let change = async {
        loop {
            // The switch may fail a request.
            let _ = client.lease_grant(TTL.0, None).await;
            let _ = client.put("key", "newer", None).await;
        }
    };
    tokio::select! {
        output = mixed.etcdctl(VOTER, "takeover finalize") => drop(output.success().unwrap()),
        () = change => {}
    }
    mixed.wait_for_stage(Stage::Native).await;
}

async fn assert_differs(mixed: &Mixed, parts: &str) {
    mixed.wait_for_stage(Stage::Ready).await;
    let refusal = retry("a comparison", async || {
        let output = mixed.etcdctl(VOTER, "takeover finalize").await;
        assert_ne!(output.code, 0, "finalized, although these differ: {parts}");
        if output.stderr.contains("differs") { Ok(output.stderr) } else { Err(output) }
    })
    .await;
    assert!(refusal.contains(&format!("({parts})")) && refusal.contains("[m1 ("), "{refusal}");
}

#[tokio::test]
async fn finalize_is_refused_while_one_member_is_behind_http1_proxy() {
    let mut cluster = Cluster::builder(Flavour::Upstream, 2).prepare().unwrap();
    let link = cluster.link(0).await.unwrap();
    link.refuse_http2();
    let mut mixed = Mixed::new("3.7", cluster).bootstrap(2, &[]).await;
    mixed.switch(&[0, 1], Flavour::Quorate).await;
    mixed.wait_for_stage(Stage::Ready).await;
    // Only its peer can notice that.
    let refusal = mixed.etcdctl(0, "takeover finalize").await;
    assert!(refusal.code != 0 && refusal.stderr.contains("doesn't reach m0"), "{refusal:?}");
    link.heal();
    mixed.etcdctl(0, "takeover finalize").await.success().unwrap();
    mixed.wait_for_stage(Stage::Native).await;
}

/// Restores a snapshot of the first member onto all members. Returns their `--initial-cluster`.
async fn restore(mixed: &mut Mixed, in_native_format: &[usize]) -> String {
    mixed.client(0).await.put("key", "value", None).await.unwrap();
    mixed.etcdctl(0, &format!("snapshot save {}", snapshot_file(mixed))).await.success().unwrap();
    let voters = 0..mixed.ids.len();
    let initial = voters.clone().map(|at| mixed.member(at).initial_entry()).collect::<Vec<_>>().join(",");
    for at in voters {
        restore_member(mixed, at, &initial, in_native_format.contains(&at)).await;
    }
    initial
}

fn snapshot_file(mixed: &Mixed) -> String {
    mixed.cluster.dir().join("snapshot").display().to_string()
}

/// Kills the member and deletes its data, if it has ever started.
async fn restore_member(mixed: &mut Mixed, at: usize, initial: &str, in_native_format: bool) {
    let (file, dir) = (snapshot_file(mixed), mixed.member(at).data_dir());
    if dir.exists() {
        mixed.kill(at);
        fs::remove_dir_all(&dir).unwrap();
    }
    let (name, url) = (mixed.member(at).name(), mixed.member(at).peer_url());
    let restore = ["snapshot", "restore", &file, "--name", name, "--data-dir", dir.to_str().unwrap()];
    let mut line = [&restore[..], &["--initial-cluster", initial, "--initial-advertise-peer-urls", &url]].concat();
    line.extend(in_native_format.then_some("--native-format"));
    Ctl::etcdutl(Flavour::Quorate).unwrap().run(&line).await.unwrap().success().unwrap();
}

/// Starts Quorate, and waits until it logs `text`.
async fn start_waiting(mixed: &mut Mixed, at: usize, initial: &str, text: &str) {
    mixed.select(at, Flavour::Quorate);
    mixed.cluster.member(at).start(initial).unwrap();
    retry("a waiting member", async || (mixed.logged(at, text) > 0).then_some(()).ok_or(at)).await;
}

/// Restores all three members, and starts Quorate on the first two.
async fn restore_onto_quorum(mixed: &mut Mixed, in_native_format: &[usize]) {
    let initial = restore(mixed, in_native_format).await;
    for at in 0..2 {
        // Each message of a waiting member names the absent ones.
        start_waiting(mixed, at, &initial, r#""peer-urls""#).await;
    }
}

async fn assert_restored(mixed: &mut Mixed, stage: Stage) {
    for at in 0..3 {
        mixed.cluster.member(at).ready().await.unwrap();
        assert_eq!(mixed.client(at).await.get("key", None).await.unwrap().count(), 1);
    }
    mixed.wait_for_stage(stage).await;
}

#[tokio::test]
async fn restored_quorum_waits_for_member_that_runs_etcd() {
    let mut mixed = Mixed::start("3.7", 3, &[]).await;
    restore_onto_quorum(&mut mixed, &[]).await;
    mixed.launch(&[2]).await;
    assert_restored(&mut mixed, Stage::Mixed).await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn restored_quorum_of_mixed_cluster_waits_for_last_member_without_a_timeout() {
    let join = async |in_native_format| {
        let mut mixed = Mixed::start("3.5", 3, &[]).await;
        mixed.switch(&[0], Flavour::Quorate).await;
        restore_onto_quorum(&mut mixed, in_native_format).await;
        // The warning is repeated every 30 s, and other restores wait 15 s.
        let has_waited = async || (mixed.logged(1, "restore of a mixed cluster") > 1).then_some(()).ok_or(());
        retry("the second warning", has_waited).await;
        mixed.launch(&[2]).await;
        assert_restored(&mut mixed, Stage::Mixed).await;
    };
    futures::future::join_all([&[][..], &[0, 1]].map(join)).await;
}

/// Returns a quorum that serves without the third member.
async fn restore_without_last_member(release: &'static str, in_native_format: &[usize]) -> Mixed {
    serve_restored_quorum(Mixed::start(release, 3, &[]).await, in_native_format).await
}

async fn serve_restored_quorum(mut mixed: Mixed, in_native_format: &[usize]) -> Mixed {
    restore_onto_quorum(&mut mixed, in_native_format).await;
    mixed.cluster.member(0).ready().await.unwrap();
    mixed.cluster.member(1).ready().await.unwrap();
    assert_eq!((0..2).map(|at| mixed.logged(at, "starting a mixed cluster")).sum::<usize>(), 1, "one member chooses");
    mixed
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn restored_quorum_permits_only_what_every_patch_release_of_absent_etcd_permits() {
    let mixed = restore_without_last_member("3.5", &[]).await;
    for line in ["role add app", "user add root:secret", "user grant-role root root"] {
        mixed.etcdctl(0, line).await.success().unwrap();
    }
    let inverted = mixed.etcdctl(0, "role grant-permission app read z a").await;
    assert!(inverted.stderr.contains("invalid auth management"), "{inverted:?}");
    mixed.etcdctl(0, "auth enable").await.success().unwrap();
    for (at, line) in [(0, "compaction 2"), (1, "lease grant 60"), (0, "member list")] {
        let anonymous = mixed.etcdctl(at, line).await;
        assert!(anonymous.stderr.contains("user name is empty"), "{line}: {anonymous:?}");
    }
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn restored_quorum_applies_first_write_of_older_etcd_while_another_member_is_absent() {
    let mut mixed = Mixed::start("3.5", 5, &["--bcrypt-cost=4"]).await;
    let setup = [
        "user add root:secret",
        "user grant-role root root",
        "role add app",
        "role grant-permission app write app",
        "user add app:secret",
        "user grant-role app app",
    ];
    for line in setup {
        mixed.etcdctl(0, line).await.success().unwrap();
    }
    let initial = restore(&mut mixed, &[]).await;
    for at in 0..3 {
        start_waiting(&mut mixed, at, &initial, r#""peer-urls""#).await;
    }
    for at in 0..3 {
        mixed.cluster.member(at).ready().await.unwrap();
    }
    mixed.etcdctl(0, "auth enable").await.success().unwrap();
    mixed.launch(&[3]).await;

    let (endpoint, login) = (mixed.member(3).endpoint(), ConnectOptions::new().with_user("app", "secret"));
    let mut client = retry("a login", async || Client::connect([&endpoint], Some(login.clone())).await).await;
    // Later releases of 3.5 require the permission to read the key.
    let put = TxnOp::put("app", "written", Some(PutOptions::new().with_prev_key()));
    client.txn(Txn::new().and_then([put])).await.unwrap();
    for at in 0..4 {
        let value = mixed.etcdctl(at, "get app --print-value-only --user root:secret").await;
        assert_eq!(value.stdout, "written\n", "member {at}: {value:?}");
    }
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn etcd_joins_restored_quorum_that_serves_already() {
    let join = async |(release, in_native_format)| {
        let mut mixed = restore_without_last_member(release, in_native_format).await;
        mixed.launch(&[2]).await;
        assert_restored(&mut mixed, Stage::Mixed).await;
        assert_cluster_version(&mixed, release).await;
        mixed.switch(&[2], Flavour::Quorate).await;
        mixed.assert_agreement().await;
        mixed.wait_for_stage(Stage::Ready).await;
    };
    futures::future::join_all(["3.5", "3.6", "3.7"].map(|release| join((release, &[][..])))).await;
    // Either member may have the lowest ID, and so choose the protocol.
    futures::future::join_all([("3.5", &[0, 1][..]), ("3.6", &[0]), ("3.7", &[1])].map(join)).await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn etcd_joins_restored_quorum_whose_snapshot_has_no_cluster_version() {
    let join = async |(release, in_native_format)| {
        let mut mixed = Mixed::new(release, Cluster::builder(Flavour::Upstream, 3).prepare().unwrap());
        // The version stays 3.0, because the last member doesn't start before the snapshot.
        for at in 0..3 {
            mixed.select(at, Flavour::Upstream);
            mixed.ids.insert(at, 0);
        }
        mixed.launch(&[0, 1]).await;
        let mut mixed = serve_restored_quorum(mixed, in_native_format).await;
        mixed.launch(&[2]).await;
        assert_restored(&mut mixed, Stage::Mixed).await;
        assert_cluster_version(&mixed, release).await;
    };
    futures::future::join_all([("3.5", &[][..]), ("3.6", &[0, 1]), ("3.7", &[])].map(join)).await;
}

/// Returns restored members that have turned native but have no entry, and their `--initial-cluster`.
async fn native_without_entries() -> (Mixed, String) {
    let mut mixed = Mixed::start("3.7", 3, &[]).await;
    let initial = restore(&mut mixed, &[0, 1, 2]).await;
    for at in 0..3 {
        mixed.select(at, Flavour::Quorate);
        mixed.cluster.member(at).flag("--election-timeout=50000");
        mixed.cluster.member(at).start(&initial).unwrap();
        // For the next start.
        mixed.cluster.member(at).flag("--election-timeout=1000");
    }
    for at in 0..3 {
        // etcd has logged it once.
        retry("the choice", async || (mixed.logged(at, "serving peer traffic") > 1).then_some(()).ok_or(at)).await;
    }
    (mixed, initial)
}

#[tokio::test]
#[ignore = "needs time"]
async fn restored_quorum_stays_native_if_it_is_killed_before_its_first_entry() {
    let (mut mixed, _) = native_without_entries().await;
    (0..3).for_each(|at| mixed.kill(at));
    mixed.launch(&[0, 1]).await;
    let status = mixed.etcdctl(0, "takeover status").await.success().unwrap();
    assert!(status.contains("Stage: native"), "{status}");
}

#[tokio::test]
async fn restored_member_that_is_killed_before_its_first_entry_still_joins_etcd() {
    let (mut mixed, initial) = native_without_entries().await;
    mixed.kill(0);
    for at in 1..3 {
        restore_member(&mut mixed, at, &initial, false).await;
        mixed.select(at, Flavour::Upstream);
    }
    mixed.launch(&[1, 2]).await;
    mixed.launch(&[0]).await;
    assert_restored(&mut mixed, Stage::Mixed).await;
}

#[tokio::test]
#[ignore = "needs time"]
async fn restored_quorum_finalizes_itself_once_last_member_runs_quorate_or_is_removed() {
    let finish = async |(is_removed, in_native_format)| {
        let mut mixed = restore_without_last_member("3.7", in_native_format).await;
        if is_removed {
            let mut client = mixed.client(0).await;
            let list = client.member_list().await.unwrap();
            let absent = list.members().iter().find(|member| member.client_urls().is_empty()).unwrap().id();
            retry("the removal", async || client.member_remove(absent).await).await;
            mixed.ids.remove(&2);
        } else {
            // The other one goes on with the finalization.
            let first = (0..2).find(|at| mixed.logged(*at, "starting a mixed cluster") > 0).unwrap();
            mixed.terminate(first).await;
            mixed.launch(&[first]).await;
            mixed.select(2, Flavour::Quorate);
            mixed.launch(&[2]).await;
        }
        mixed.wait_for_stage(Stage::Native).await;
        assert_eq!(mixed.client(1).await.get("key", None).await.unwrap().count(), 1);
    };
    futures::future::join_all([(false, &[][..]), (true, &[]), (false, &[0, 1])].map(finish)).await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn late_member_in_native_format_joins_restored_quorum() {
    let join = async |release| {
        let mut mixed = restore_without_last_member(release, &[2]).await;
        mixed.client(0).await.put("later", "value", None).await.unwrap();
        mixed.select(2, Flavour::Quorate);
        mixed.launch(&[2]).await;
        assert_restored(&mut mixed, Stage::Native).await;
        mixed.assert_agreement().await;
    };
    futures::future::join_all(["3.5", "3.6", "3.7"].map(join)).await;
}

#[tokio::test]
async fn members_in_native_format_wait_for_the_last_one_and_adopt_its_protocol() {
    let join = async |(in_native_format, last, stage): (&[usize], _, _)| {
        let mut mixed = Mixed::start("3.7", 3, &[]).await;
        restore_onto_quorum(&mut mixed, in_native_format).await;
        mixed.select(2, last);
        mixed.launch(&[2]).await;
        assert_restored(&mut mixed, stage).await;
        mixed.assert_agreement().await;
    };
    let cases = [
        (&[0][..], Flavour::Upstream, Stage::Mixed),
        (&[0, 1], Flavour::Upstream, Stage::Mixed),
        (&[0], Flavour::Quorate, Stage::Native),
        (&[0, 1, 2], Flavour::Quorate, Stage::Native),
    ];
    futures::future::join_all(cases.map(join)).await;
}

#[tokio::test]
async fn member_in_native_format_with_a_policy_refuses_to_join_etcd() {
    let mut mixed = finalized("3.7").await;
    mixed.etcdctl(0, "quota set team/ --max-keys=1").await.success().unwrap();
    let initial = restore(&mut mixed, &[0]).await;
    mixed.select(1, Flavour::Upstream);
    mixed.start_members(&[1]);
    start_waiting(&mut mixed, 0, &initial, "again without --native-format").await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn etcd_3_5_gets_its_own_cluster_version_after_restore_of_newer_snapshot() {
    let mut mixed = finalized("3.5").await;
    let is_newer = async || mixed.member(0).get("/version").await.unwrap().1.contains(r#""etcdcluster":"3.7.0""#);
    retry("the newer version", async || is_newer().await.then_some(()).ok_or(())).await;
    let initial = restore(&mut mixed, &[]).await;
    start_waiting(&mut mixed, 0, &initial, "waiting to import").await;
    for at in 1..3 {
        mixed.select(at, Flavour::Upstream);
        // So that Quorate leads.
        mixed.cluster.member(at).flag("--election-timeout=30000");
        mixed.cluster.member(at).flag("--initial-election-tick-advance=false");
    }
    mixed.launch(&[1, 2]).await;
    assert_cluster_version(&mixed, "3.5").await;
    assert_restored(&mut mixed, Stage::Mixed).await;
}

/// Patroni fails on `not_decided`.
async fn assert_cluster_version(mixed: &Mixed, release: &str) {
    let decided = format!(r#""etcdcluster":"{release}.0""#);
    let version = async || mixed.member(2).get("/version").await.unwrap().1;
    retry("the cluster version", async || version().await.contains(&decided).then_some(()).ok_or(release)).await;
}

async fn finalized(release: &'static str) -> Mixed {
    let mut mixed = Mixed::start(release, 3, &[]).await;
    mixed.switch(&[0, 1, 2], Flavour::Quorate).await;
    mixed.wait_for_stage(Stage::Ready).await;
    retry("the finalization", async || mixed.etcdctl(0, "takeover finalize").await.success()).await;
    mixed.wait_for_stage(Stage::Native).await;
    mixed
}

#[tokio::test]
#[ignore = "needs time"]
async fn quorum_from_native_snapshot_is_native_and_names_absent_member() {
    let start = async |in_native_format| {
        let mut mixed = finalized("3.7").await;
        restore_onto_quorum(&mut mixed, in_native_format).await;
        mixed.cluster.member(0).ready().await.unwrap();
        mixed.cluster.member(1).ready().await.unwrap();
        let (status, late) = (mixed.etcdctl(0, "takeover status").await.success().unwrap(), mixed.member(2).name());
        assert!(status.contains("Stage: native") && status.contains(&format!("etcd can't: {late}.")), "{status}");
    };
    futures::future::join_all([&[][..], &[0, 1]].map(start)).await;
}

#[tokio::test]
async fn mixed_cluster_that_is_restored_onto_quorate_only_is_native() {
    let mut mixed = Mixed::start("3.7", 3, &[]).await;
    mixed.switch(&[0], Flavour::Quorate).await;
    restore_onto_quorum(&mut mixed, &[]).await;
    mixed.select(2, Flavour::Quorate);
    mixed.launch(&[2]).await;
    assert_restored(&mut mixed, Stage::Native).await;
}
