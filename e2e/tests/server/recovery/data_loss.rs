//! Tests data directories that have lost data or belong to another cluster. A member must never run with less data than
//! it has acknowledged. It rejoins under a new ID if its peers have the data, and refuses to start if it has no peers.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_client::{Client, GetOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

use crate::recovery::fatal_errors;

pub const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

pub async fn put_many(cluster: &Cluster, at: usize, from: u32, count: u32) {
    let mut client = cluster.members()[at].client().await.unwrap();
    for key in from..from + count {
        client.put(format!("key {key}"), "value", None).await.unwrap();
    }
}

/// Waits for a member to exit with code 1, and returns its log.
pub async fn failure_log(cluster: &mut Cluster, at: usize) -> String {
    member_failure_log(cluster.member(at)).await
}

pub async fn member_failure_log(member: &mut Member) -> String {
    let status = wait::until("the member to exit", EXIT_TIMEOUT, async || {
        Ok(member.running()?.try_wait()?.map_or_else(|| Check::Pending("it runs".to_owned()), Check::Ready))
    })
    .await
    .unwrap();
    assert_eq!(status.code(), Some(1));
    member.running().unwrap().log()
}

/// Replaces the directory `to` with a copy of `from`.
pub fn copy_dir(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    let status = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(status.success());
}

/// Stops a member, copies its data directory like a file-level backup, and restarts it. Returns the copy's path.
pub async fn back_up_data_dir(cluster: &mut Cluster, at: usize) -> PathBuf {
    cluster.member(at).terminate().await.unwrap();
    let older = cluster.dir().join("older");
    copy_dir(&cluster.members()[at].data_dir(), &older);
    cluster.launch(at).unwrap();
    cluster.member(at).ready().await.unwrap();
    older
}

/// Replaces a member's data directory with the older copy.
pub fn restore_dir(older: &Path, dir: &Path) {
    let _ = std::fs::remove_dir_all(dir);
    std::fs::rename(older, dir).unwrap();
}

/// Returns the number of keys that [`put_many`] has written.
pub async fn count_keys(client: &mut Client) -> i64 {
    let all = GetOptions::new().with_prefix().with_count_only();
    client.get("key ", Some(all)).await.unwrap().count()
}

#[tokio::test]
async fn startup_fails_when_wal_is_missing() {
    // A graceful shutdown flushes the store. After SIGKILL, the store is still empty.
    for was_stopped in [true, false] {
        let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
        put_many(&cluster, 0, 0, 10).await;
        match was_stopped {
            true => drop(cluster.member(0).terminate().await.unwrap()),
            false => cluster.member(0).kill().unwrap(),
        }
        std::fs::remove_dir_all(cluster.members()[0].data_dir().join("member/wal")).unwrap();
        cluster.launch(0).unwrap();
        let output = failure_log(&mut cluster, 0).await;
        fatal_errors::assert_reason(&output, "a part of the data directory is gone");
        assert!(output.contains("member/wal"), "{output}");
        if was_stopped {
            assert_eq!(force_new_cluster(&mut cluster).await, 10);
        } else {
            // With an empty store and no WAL, there is no data to recover.
            cluster.member(0).flag("--force-new-cluster");
            cluster.launch(0).unwrap();
            fatal_errors::assert_reason(&failure_log(&mut cluster, 0).await, "--force-new-cluster is refused");
        }
    }
}

#[tokio::test]
async fn member_with_wrong_cluster_token_waits_and_logs_reason() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).prepare().unwrap();
    cluster.member(2).flag("--initial-cluster-token=another");
    for at in 0..3 {
        cluster.launch(at).unwrap();
    }
    for at in 0..2 {
        cluster.member(at).ready().await.unwrap();
    }
    let misconfigured = cluster.member(2).running().unwrap();
    misconfigured.wait_for_log("waiting for the other members").await.unwrap();
    assert!(misconfigured.log().contains("first started with another --initial-cluster or"));
    put_many(&cluster, 0, 0, 10).await;
    cluster.member(2).running().unwrap().check_running().unwrap();
}

#[tokio::test]
async fn startup_fails_on_copy_of_running_members_data_dir() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let copied = back_up_data_dir(&mut cluster, 2).await;
    let mut copy = Member::prepare(Flavour::Quorate, "copy", cluster.dir()).unwrap();
    restore_dir(&copied, &copy.data_dir());
    copy.start("").unwrap();
    let output = member_failure_log(&mut copy).await;
    fatal_errors::assert_reason(&output, "is running already, and");
    assert!(output.contains("copy.etcd is a copy"), "{output}");
    put_many(&cluster, 2, 0, 10).await;
}

#[tokio::test]
async fn startup_fails_when_wal_is_truncated() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    put_many(&cluster, 0, 0, 50).await;
    cluster.member(0).kill().unwrap();
    let segment = newest_segment(&cluster, 0);
    std::fs::OpenOptions::new().write(true).open(&segment).unwrap().set_len(4096).unwrap();
    cluster.launch(0).unwrap();
    let output = failure_log(&mut cluster, 0).await;
    assert!(output.contains("it has 4096 bytes, but was created with") && output.contains(".wal"), "{output}");
}

#[tokio::test]
async fn force_new_cluster_recovers_wal_truncated_after_clean_shutdown() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    put_many(&cluster, 0, 0, 50).await;
    cluster.member(0).terminate().await.unwrap();
    let segment = newest_segment(&cluster, 0);
    std::fs::OpenOptions::new().write(true).open(&segment).unwrap().set_len(4096).unwrap();
    cluster.launch(0).unwrap();
    fatal_errors::assert_reason(
        &failure_log(&mut cluster, 0).await,
        "can't be used, because it is corrupt or incomplete",
    );
    assert_eq!(force_new_cluster(&mut cluster).await, 50);
    let quarantined = segment.parent().unwrap().join("damaged").join(segment.file_name().unwrap());
    assert_eq!(quarantined.metadata().unwrap().len(), 4096);
}

/// A member that has lost its WAL must refuse `--force-new-cluster` while its peers are running. It has forgotten which
/// Raft votes it cast, but its peers would still count it as the same voter.
#[tokio::test]
async fn force_new_cluster_without_wal_is_rejected_while_peers_run() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let before = member_ids(&cluster).await;
    put_many(&cluster, 0, 0, 50).await;
    cluster.member(2).terminate().await.unwrap();
    std::fs::remove_dir_all(cluster.members()[2].data_dir().join("member/wal")).unwrap();
    cluster.member(2).flag("--force-new-cluster");
    cluster.launch(2).unwrap();
    fatal_errors::assert_reason(&failure_log(&mut cluster, 2).await, "--force-new-cluster is refused");
    cluster.member(2).flag("--force-new-cluster=false");
    cluster.launch(2).unwrap();
    wait_for_rejoin(&mut cluster, 2, &before).await;
}

/// The member must find its peers without a WAL, a flushed store or `--initial-cluster`, which users often drop after
/// bootstrap.
#[tokio::test]
async fn member_without_wal_rejoins_without_initial_cluster_flag() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let before = member_ids(&cluster).await;
    put_many(&cluster, 0, 0, 50).await;
    cluster.member(2).kill().unwrap();
    std::fs::remove_dir_all(cluster.members()[2].data_dir().join("member/wal")).unwrap();
    cluster.member(2).start("").unwrap();
    wait_for_rejoin(&mut cluster, 2, &before).await;
}

/// Starts a single member with `--force-new-cluster`, and then again without it, as docs/operate/recovery.md says.
/// Returns the number of keys that are left.
async fn force_new_cluster(cluster: &mut Cluster) -> i64 {
    let mut found = Vec::new();
    for flag in ["--force-new-cluster", "--force-new-cluster=false"] {
        cluster.member(0).flag(flag);
        cluster.launch(0).unwrap();
        cluster.member(0).ready().await.unwrap();
        found.push(count_keys(&mut cluster.client().await.unwrap()).await);
        cluster.member(0).terminate().await.unwrap();
    }
    assert_eq!(found[0], found[1]);
    found[0]
}

/// Returns the newest segment of a member's WAL.
pub fn newest_segment(cluster: &Cluster, at: usize) -> PathBuf {
    let files = std::fs::read_dir(cluster.members()[at].data_dir().join("member/wal")).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "wal")).max().unwrap()
}

/// Zeroes the end of a file's data, to simulate a disk that lost its last writes.
pub fn zero_tail(path: &Path, bytes: usize) {
    let content = std::fs::read(path).unwrap();
    let used = content.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let start = used.saturating_sub(bytes).next_multiple_of(512);
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&vec![0; used - start], start as u64).unwrap();
}

pub async fn member_ids(cluster: &Cluster) -> BTreeSet<u64> {
    let listed = cluster.client().await.unwrap().member_list().await.unwrap();
    listed.members().iter().map(etcd_client::Member::id).collect()
}

/// Waits until a member has rejoined as a voter, with a new ID and the same data as its peers.
pub async fn wait_for_rejoin(cluster: &mut Cluster, at: usize, before: &BTreeSet<u64>) {
    cluster.member(at).ready().await.unwrap();
    cluster.check_hashes_match().await.unwrap();
    let now = member_ids(cluster).await;
    assert_eq!((now.len(), now.difference(before).count()), (before.len(), 1), "{before:x?} {now:x?}");
    wait_for_promotion(cluster, at, before).await;
}

/// Waits until a member that rejoined under a new ID has been promoted to voter. Returns at once if it still has one of
/// the old IDs in `before`.
///
/// This searches the log output, because `MemberList` shows such a member as a voter even while it is still catching
/// up.
pub async fn wait_for_promotion(cluster: &mut Cluster, at: usize, before: &BTreeSet<u64>) {
    let mut client = cluster.members()[at].client().await.unwrap();
    let id = client.status().await.unwrap().header().unwrap().member_id();
    if before.contains(&id) {
        return;
    }
    wait::until("the new member's promotion", EXIT_TIMEOUT, async || {
        let logs = (0..cluster.members().len()).filter_map(|other| Some(cluster.member(other).running().ok()?.log()));
        let logs: String = logs.collect();
        let is_promotion = |line: &str| line.contains("promoting a member that has caught up");
        let is_promoted = logs.lines().any(|line| is_promotion(line) && line.contains(&format!("{id:x}")));
        Ok(if is_promoted { Check::Ready(()) } else { Check::Pending("not promoted".to_owned()) })
    })
    .await
    .unwrap();
    // The log line only shows that the promotion has started. To wait until it is committed, send a second, redundant
    // `MemberPromote`. The server handles membership changes one at a time, so it rejects this one only after the first
    // is done.
    assert!(client.member_promote(id).await.is_err());
}

#[tokio::test]
async fn single_member_reports_lost_wal_tail() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    put_many(&cluster, 0, 0, 50).await;
    cluster.member(0).kill().unwrap();
    zero_tail(&newest_segment(&cluster, 0), 2000);
    cluster.launch(0).unwrap();
    let output = failure_log(&mut cluster, 0).await;
    assert!(output.contains("the disk has lost the last writes") && output.contains(".wal"), "{output}");
    let left = force_new_cluster(&mut cluster).await;
    assert!((20..50).contains(&left), "{left} keys");
}

#[tokio::test]
async fn member_with_lost_wal_tail_does_not_vote_until_replaced() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let before = member_ids(&cluster).await;
    cluster.member(2).terminate().await.unwrap();
    cluster.leader().await.unwrap();
    // Enough that the zeroed tail never includes the header of the segment.
    put_many(&cluster, 0, 0, 300).await;
    for at in 0..2 {
        cluster.member(at).kill().unwrap();
    }
    zero_tail(&newest_segment(&cluster, 1), 10_000);
    // If member 1 voted, it would form a quorum with the stale member 2, and acknowledged writes would be lost.
    for at in 1..3 {
        cluster.launch(at).unwrap();
    }
    cluster.member(1).running().unwrap().wait_for_log("waiting for the other members to elect a leader").await.unwrap();
    assert_live_but_not_ready(&cluster.members()[1]).await;
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    wait_for_rejoin(&mut cluster, 1, &before).await;
    assert_eq!(count_keys(&mut cluster.client().await.unwrap()).await, 300);
}

async fn assert_live_but_not_ready(member: &Member) {
    let address = member.endpoint().parse().unwrap();
    let (status, output) = health::get(address, "/readyz").await.unwrap();
    assert!(status == 503 && output.contains("the disk has lost the last writes"), "{status} {output}");
    for (path, expected) in [("/livez", 200), ("/health", 503), ("/metrics", 200)] {
        assert_eq!(health::get(address, path).await.unwrap().0, expected, "{path}");
    }
    let refused = member.client().await.unwrap().get("key 1", None).await.unwrap_err().to_string();
    assert!(refused.contains("waits until the others have replaced it"), "{refused}");
}

#[tokio::test]
async fn corrupt_store_is_rebuilt_from_complete_wal() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    put_many(&cluster, 0, 0, 200).await;
    cluster.member(0).terminate().await.unwrap();
    corrupt_largest_sst(&cluster, 0);
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    assert!(cluster.member(0).running().unwrap().log().contains("rebuilding it from the WAL"));
    let (_, metrics) = health::get(cluster.member(0).endpoint().parse().unwrap(), "/metrics").await.unwrap();
    assert!(metrics.lines().any(|line| line.starts_with("quorate_server_store_rebuilt") && !line.ends_with(" 0")));
    assert_eq!(count_keys(&mut cluster.client().await.unwrap()).await, 200);
}

#[tokio::test]
async fn on_data_loss_stop_waits_while_the_quorum_needs_the_corrupt_member() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).flag("--on-data-loss=stop").start().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    put_many(&cluster, 0, 0, 200).await;
    cluster.check_hashes_match().await.unwrap();
    cluster.member(2).terminate().await.unwrap();
    cluster.launch(2).unwrap();
    cluster.member(2).ready().await.unwrap();
    // A restart would write an entry, and a member that can't apply one restarts too.
    cluster.member(1).running().unwrap().pause().unwrap();

    corrupt_largest_sst(&cluster, 2);
    cluster.members()[2].client().await.unwrap().hash_kv(0).await.unwrap_err();
    cluster.member(2).running().unwrap().wait_for_log("no quorum without this one").await.unwrap();
    assert_eq!(count_keys(&mut cluster.members()[0].client().await.unwrap()).await, 200);
    cluster.member(1).running().unwrap().resume().unwrap();
    assert!(failure_log(&mut cluster, 2).await.contains("--on-data-loss is stop"));
}

/// Flips a bit in a member's largest SST file.
fn corrupt_largest_sst(cluster: &Cluster, at: usize) {
    let largest = cluster.members()[at].largest_sst().unwrap();
    let mut content = std::fs::read(&largest).unwrap();
    let middle = content.len() / 3;
    content[middle] ^= 64;
    std::fs::write(largest, content).unwrap();
}

/// A former leader's data directory is replaced with a copy from before it became leader. It has lost acknowledged
/// writes, so it must not vote, and must rejoin as a new member.
#[tokio::test]
async fn former_leader_with_rolled_back_data_dir_does_not_vote() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let before = member_ids(&cluster).await;
    let victim = (cluster.leader().await.unwrap() + 1) % 3;
    let others = [(victim + 1) % 3, (victim + 2) % 3];
    let older = back_up_data_dir(&mut cluster, victim).await;
    transfer_leadership(&cluster, victim).await;
    cluster.member(others[1]).terminate().await.unwrap();
    put_many(&cluster, victim, 0, 100).await;
    for at in [victim, others[0]] {
        cluster.member(at).terminate().await.unwrap();
    }
    restore_dir(&older, &cluster.members()[victim].data_dir());
    // If the rolled-back member voted, these two would form a quorum that lacks the acknowledged writes.
    for at in [victim, others[1]] {
        cluster.launch(at).unwrap();
    }
    cluster.member(victim).running().unwrap().wait_for_log("this member has led term").await.unwrap();
    cluster.launch(others[0]).unwrap();
    wait_for_rejoin(&mut cluster, victim, &before).await;
    assert_eq!(count_keys(&mut cluster.client().await.unwrap()).await, 100);
}

async fn transfer_leadership(cluster: &Cluster, at: usize) {
    let id = cluster.members()[at].client().await.unwrap().status().await.unwrap().header().unwrap().member_id();
    wait::until("the leadership of a member", EXIT_TIMEOUT, async || {
        let leader = cluster.leader().await?;
        if leader == at {
            return Ok(Check::Ready(()));
        }
        // The leadership transfer fails while the target lags.
        let moved = cluster.members()[leader].client().await?.move_leader(id).await;
        Ok(Check::Pending(format!("{moved:?}")))
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn member_with_rolled_back_data_dir_rejoins_with_new_id() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let before = member_ids(&cluster).await;
    let leader = cluster.leader().await.unwrap();
    let victim = (leader + 1) % 3;
    put_many(&cluster, leader, 0, 20).await;
    let older = back_up_data_dir(&mut cluster, victim).await;
    put_many(&cluster, leader, 20, 200).await;
    cluster.hashes().await.unwrap();
    cluster.member(victim).kill().unwrap();
    restore_dir(&older, &cluster.members()[victim].data_dir());
    cluster.launch(victim).unwrap();
    cluster.member(victim).running().unwrap().wait_for_log("but it has acknowledged entry").await.unwrap();
    put_many(&cluster, leader, 300, 5).await;
    wait_for_rejoin(&mut cluster, victim, &before).await;
}
