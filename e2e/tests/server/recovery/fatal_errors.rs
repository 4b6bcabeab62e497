//! A member that exits with a fatal error must log a reason that docs/reference/exit-messages.md explains.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, repository};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::machines::Machines;
use quorate_e2e::environment::volume::Volume;
use quorate_e2e::member::{Member, connect};
use quorate_e2e::wait::{self, Check};

use crate::recovery::data_loss::{
    EXIT_TIMEOUT, back_up_data_dir, copy_dir, count_keys, failure_log, member_failure_log, newest_segment, put_many,
    restore_dir, zero_tail,
};
use crate::recovery::full_disk;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Asserts that the last log line contains `reason`, and that docs/reference/exit-messages.md mentions it.
pub fn assert_reason(output: &str, reason: &str) {
    let page = fs::read_to_string(repository().join("docs/reference/exit-messages.md")).unwrap();
    assert!(page.contains(reason), "docs/reference/exit-messages.md doesn't explain {reason:?}");
    let last = output.lines().last().unwrap_or_default();
    assert!(last.contains(reason), "{reason:?} is not in {last}");
}

/// Returns a member that was stopped after some writes.
async fn stopped_member() -> Cluster {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    put_many(&cluster, 0, 0, 200).await;
    cluster.member(0).terminate().await.unwrap();
    cluster
}

async fn assert_startup_fails(mut cluster: Cluster, reason: &str) {
    cluster.launch(0).unwrap();
    assert_reason(&failure_log(&mut cluster, 0).await, reason);
}

#[tokio::test]
async fn single_member_reports_truncated_or_corrupt_wal() {
    let cluster = stopped_member().await;
    fs::remove_file(cluster.members()[0].data_dir().join("member/wal/synced.tmp")).unwrap();
    zero_tail(&newest_segment(&cluster, 0), 3000);
    assert_startup_fails(cluster, "the disk has lost the end of the WAL").await;

    let cluster = stopped_member().await;
    let log = fs::File::options().write(true).open(newest_segment(&cluster, 0)).unwrap();
    log.write_all_at(&[0xff; 8], 3000).unwrap();
    assert_startup_fails(cluster, "is corrupt at byte").await;
}

/// Returns a stopped member whose first WAL segment has been purged.
async fn member_with_purged_wal() -> Cluster {
    let builder =
        Cluster::builder(Flavour::Quorate, 1).flag("--snapshot-count=20").flag("--snapshot-catchup-entries=5");
    let mut cluster = builder.start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let first = newest_segment(&cluster, 0);
    let value = vec![7_u8; 128 << 10];
    wait::until("the purge of the first WAL segment", WAIT_TIMEOUT, async || {
        for _ in 0..100 {
            client.put("key", value.clone(), None).await.map_err(Error::client("put"))?;
        }
        let is_purged = cluster.member(0).running()?.log().contains("purged WAL segment");
        Ok(if is_purged { Check::Ready(()) } else { Check::Pending("it is in use".to_owned()) })
    })
    .await
    .unwrap();
    cluster.member(0).terminate().await.unwrap();
    assert!(!first.exists());
    cluster
}

#[tokio::test]
async fn startup_fails_when_purged_wal_cannot_rebuild_store() {
    let mut cluster = member_with_purged_wal().await;
    let store = cluster.members()[0].data_dir().join("member/store");
    let intact = cluster.dir().join("whole");
    copy_dir(&store, &intact);
    fs::remove_dir_all(&store).unwrap();
    cluster.launch(0).unwrap();
    assert_reason(&failure_log(&mut cluster, 0).await, "the store is missing or too old for this WAL");

    copy_dir(&intact, &store);
    let largest = cluster.members()[0].largest_sst().unwrap();
    let middle = largest.metadata().unwrap().len() / 2;
    fs::File::options().write(true).open(largest).unwrap().write_all_at(&[0; 512], middle).unwrap();
    assert_startup_fails(cluster, "the store of this member can't be used").await;
}

#[tokio::test]
async fn failed_join_reports_reason() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let away = Member::prepare(Flavour::Quorate, "away", cluster.dir()).unwrap();
    for (name, other, reason) in [
        ("forgotten", &cluster.members()[0], "member count is unequal: the cluster has"),
        ("alone", &away, "cannot fetch cluster info from peer urls"),
    ] {
        let mut member = Member::prepare(Flavour::Quorate, name, cluster.dir()).unwrap();
        member.flag("--initial-cluster-state=existing");
        member.start(&format!("{},{}", other.initial_entry(), member.initial_entry())).unwrap();
        assert_reason(&member_failure_log(&mut member).await, reason);
    }
}

#[tokio::test]
async fn startup_reports_port_in_use_and_invalid_flags() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let used = format!("--listen-client-urls={}", cluster.members()[0].client_url());
    for (name, flag, reason) in
        [("late", used.as_str(), "cannot listen on"), ("hasty", "--election-timeout=1", "failed to verify flags")]
    {
        let mut member = Member::prepare(Flavour::Quorate, name, cluster.dir()).unwrap();
        member.flag(flag);
        member.start(&member.initial_entry()).unwrap();
        assert_reason(&member_failure_log(&mut member).await, reason);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn startup_reports_locked_or_unwritable_data_dir() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let start = async |name: &str, dir: &Path| {
        let mut member = Member::prepare(Flavour::Quorate, name, cluster.dir()).unwrap();
        member.flag(format!("--data-dir={}", dir.display()));
        member.start(&member.initial_entry()).unwrap();
        member_failure_log(&mut member).await
    };
    let held = cluster.members()[0].data_dir();
    assert_reason(&start("second", &held).await, "is in use by another process");
    let file = cluster.dir().join("file");
    fs::write(&file, "").unwrap();
    assert_reason(&start("third", &file.join("data")).await, "cannot create the data directory");

    let readable = Volume::read_only(&held, cluster.dir()).await.unwrap();
    assert_reason(&start("fourth", &readable.path()).await, "is not writable by this user");
}

#[tokio::test]
#[ignore = "needs root"]
async fn startup_reports_full_disk() {
    let (mut cluster, volume) = full_disk::start_on_volume(1, 400).await;
    put_many(&cluster, 0, 0, 20).await;
    cluster.member(0).kill().unwrap();
    // Remove the preallocated files, which the member could otherwise delete at startup to free space.
    for reserved in ["reserve", "wal/0.tmp"] {
        fs::remove_file(volume.path().join("data/member").join(reserved)).unwrap();
    }
    volume.fill().unwrap();
    assert_startup_fails(cluster, "no space left on the member's disk to start").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn member_exits_and_reports_disk_io_error() {
    let mut machines = Machines::prepare(Flavour::Quorate, 1, &[]).await.unwrap();
    machines.launch(0).unwrap();
    machines.leader().await.unwrap().unwrap();
    let mut client = connect(&machines.endpoints()).await.unwrap();
    client.put("key", "value", None).await.unwrap();
    let member = machines.member(0).unwrap();
    member.disk.fail();
    client.put("key", "lost", None).await.unwrap_err();
    let reason = "the member exited because a component failed";
    let log = wait::until("the last line of the log", EXIT_TIMEOUT, async || {
        let log = member.process.log();
        Ok(if log.contains(reason) { Check::Ready(log) } else { Check::Pending(log) })
    });
    let log = log.await.unwrap();
    assert_reason(&log, reason);
    assert!(log.contains("Input/output error"), "{log}");
}

#[tokio::test]
async fn bootstrapped_member_cannot_restart_with_empty_data_dir() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    cluster.member(2).kill().unwrap();
    fs::remove_dir_all(cluster.members()[2].data_dir()).unwrap();
    cluster.launch(2).unwrap();
    assert_reason(&failure_log(&mut cluster, 2).await, "has already been bootstrapped");
}

#[tokio::test]
async fn member_exits_and_keeps_data_when_majority_is_rolled_back() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    put_many(&cluster, 0, 0, 20).await;
    // Copy the data directories of two members, to roll both back later. Stop both first. Otherwise one copy could
    // record that the other member led a later term, which would reveal the rollback too early.
    for at in [0, 1] {
        cluster.member(at).terminate().await.unwrap();
    }
    let older = [0, 1].map(|at| cluster.dir().join(format!("older{at}")));
    for (at, older) in older.iter().enumerate() {
        copy_dir(&cluster.members()[at].data_dir(), older);
        cluster.launch(at).unwrap();
    }
    for at in [0, 1] {
        cluster.member(at).ready().await.unwrap();
    }
    put_many(&cluster, 0, 20, 200).await;
    cluster.hashes().await.unwrap();
    cluster.kill_all().unwrap();
    for (at, older) in older.iter().enumerate() {
        restore_dir(older, &cluster.members()[at].data_dir());
        cluster.launch(at).unwrap();
    }
    for at in [0, 1] {
        cluster.member(at).ready().await.unwrap();
    }
    advance_term(&cluster, [0, 1]).await;
    cluster.launch(2).unwrap();
    assert_reason(
        &failure_log(&mut cluster, 2).await,
        "the other members have lost entries that this one knows to be committed",
    );
    assert!(cluster.members()[2].data_dir().join("member/store").is_dir());
}

#[tokio::test]
async fn member_rejects_snapshot_from_rolled_back_majority() {
    // With these flags, the other members compact their Raft logs past the point of divergence and must send a
    // snapshot.
    let builder =
        Cluster::builder(Flavour::Quorate, 3).flag("--snapshot-count=50").flag("--snapshot-catchup-entries=10");
    let mut cluster = builder.start().await.unwrap();
    put_many(&cluster, 0, 0, 20).await;
    cluster.member(2).terminate().await.unwrap();
    let older = back_up_data_dir(&mut cluster, 1).await;
    put_many(&cluster, 0, 20, 100).await;
    for at in [0, 1] {
        cluster.member(at).kill().unwrap();
    }
    restore_dir(&older, &cluster.members()[1].data_dir());
    for at in [1, 2] {
        cluster.launch(at).unwrap();
    }
    for at in [1, 2] {
        cluster.member(at).ready().await.unwrap();
    }
    advance_term(&cluster, [1, 2]).await;
    put_many(&cluster, 1, 1000, 300).await;
    cluster.launch(0).unwrap();
    assert_reason(
        &failure_log(&mut cluster, 0).await,
        "the other members have lost entries that this one knows to be committed",
    );
    assert!(cluster.members()[0].data_dir().join("member/store").is_dir());
    for at in [1, 2] {
        cluster.member(at).running().unwrap().check_running().unwrap();
    }
}

/// A member whose data directory is rolled back forgets its vote, and can help elect a second leader in the same term.
/// Two Raft logs then have different entries at the same term and index, which Raft's log matching can't detect. The
/// server must still notice the divergence.
#[tokio::test]
async fn diverged_raft_logs_with_same_term_are_not_merged() {
    for later_writes in [5, 150] {
        let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
        put_many(&cluster, 0, 0, 20).await;
        cluster.hashes().await.unwrap();
        cluster.kill_all().unwrap();
        let (dir, older) = (cluster.members()[1].data_dir(), cluster.dir().join("older"));
        copy_dir(&dir, &older);
        start_only(&mut cluster, [0, 1]).await;
        put_many(&cluster, 0, 20, 70).await;
        let first_term = term(&cluster, 0).await;
        for at in [0, 1] {
            cluster.member(at).kill().unwrap();
        }
        restore_dir(&older, &dir);
        start_only(&mut cluster, [1, 2]).await;
        // The test expects member 0 to exit when it meets members 1 and 2, whose Raft log has diverged from its own. So
        // raise their term to at least member 0's, which a split vote may have increased. Otherwise its log would count
        // as newer, and they would exit instead.
        while term(&cluster, 1).await < first_term {
            advance_term(&cluster, [1, 2]).await;
        }
        put_many(&cluster, 1, 1000, later_writes).await;
        cluster.launch(0).unwrap();
        let log = failure_log(&mut cluster, 0).await;
        assert_reason(&log, "the other members have lost entries that this one knows to be committed");

        for at in [1, 2] {
            cluster.member(at).kill().unwrap();
        }
        cluster.member(0).flag("--force-new-cluster");
        start_only(&mut cluster, [0]).await;
        assert_eq!(count_keys(&mut cluster.members()[0].client().await.unwrap()).await, 90, "{later_writes}");
    }
}

async fn term(cluster: &Cluster, at: usize) -> u64 {
    cluster.members()[at].client().await.unwrap().status().await.unwrap().raft_term()
}

async fn start_only<const N: usize>(cluster: &mut Cluster, members: [usize; N]) {
    for at in members {
        cluster.launch(at).unwrap();
    }
    for at in members {
        cluster.member(at).ready().await.unwrap();
    }
}

/// Transfers leadership between these two members until their term is higher than any that the third member knows.
async fn advance_term(cluster: &Cluster, members: [usize; 2]) {
    for _ in 0..3 {
        let leader = cluster.leader().await.unwrap();
        let other = if leader == members[0] { members[1] } else { members[0] };
        let other = cluster.members()[other].client().await.unwrap().status().await.unwrap();
        let mut client = cluster.members()[leader].client().await.unwrap();
        client.move_leader(other.header().unwrap().member_id()).await.unwrap();
    }
}

#[tokio::test]
async fn name_with_comma_or_equals_is_rejected_only_at_bootstrap() {
    let mut cluster = stopped_member().await;
    let member = cluster.member(0);
    member.flag("--name=a,b");
    member.start("").unwrap();
    member.ready().await.unwrap();
    member.terminate().await.unwrap();
    fs::remove_dir_all(member.data_dir()).unwrap();
    for name in ["a,b", "a=b"] {
        cluster.member(0).flag(format!("--name={name}"));
        cluster.member(0).start("").unwrap();
        let output = failure_log(&mut cluster, 0).await;
        assert!(output.lines().last().unwrap().contains("choose a name without"), "{output}");
    }
}
