//! Tests the automatic replacement of a member that has lost data. It must not happen on a transient fault or with
//! `--on-data-loss=stop`. Once started, it must complete.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::DirSnapshot;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

use crate::recovery::data_loss::{
    copy_dir, count_keys, failure_log, member_ids, newest_segment, put_many, restore_dir, wait_for_rejoin,
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member waits before it treats a possibly transient fault as data loss.
const TRANSIENT_FAULT_TIMEOUT: Duration = Duration::from_secs(60);
pub const KEYS: u32 = 50;

/// Starts the members and writes [`KEYS`] keys. Member 0 leads. Returns the members' ids.
pub async fn start_and_fill(cluster: &mut Cluster) -> BTreeSet<u64> {
    cluster.launch_all().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    put_many(cluster, 0, 0, KEYS).await;
    cluster.check_hashes_match().await.unwrap();
    member_ids(cluster).await
}

pub fn prepare_cluster() -> Cluster {
    Cluster::builder(Flavour::Quorate, 3).prepare().unwrap()
}

/// Waits until all members are healthy, and checks that they have the ids `before` and all keys.
pub async fn assert_recovered(cluster: &mut Cluster, before: &BTreeSet<u64>) {
    let mut now = BTreeSet::new();
    for at in 0..cluster.members().len() {
        let member = cluster.member(at);
        member.ready().await.unwrap();
        assert_eq!(count_keys(&mut member.client().await.unwrap()).await, i64::from(KEYS));
        now.insert(member.id().await.unwrap());
    }
    assert_eq!(&now, before);
    assert_eq!(&member_ids(cluster).await, before);
}

/// Returns the member IDs according to member 0, the leader. Unlike [`member_ids`], it never queries a stopped member.
pub async fn ids_from_leader(cluster: &Cluster) -> BTreeSet<u64> {
    let list = cluster.members()[0].client().await.unwrap().member_list().await.unwrap();
    list.members().iter().map(etcd_client::Member::id).collect()
}

/// Overwrites a few bytes among the first entries of a WAL, so that their checksum is wrong.
pub fn corrupt_wal(wal: &Path) {
    let segment = wal.join("0000000000000000-0000000000000000.wal");
    fs::File::options().write(true).open(segment).unwrap().write_all_at(&[0xff; 8], 3000).unwrap();
}

/// Waits until a member's `/readyz` returns 503, and returns the reason.
pub async fn wait_until_unready(member: &mut Member) -> String {
    wait::until(&format!("a failed /readyz of {}", member.name()), WAIT_TIMEOUT, async || {
        member.running()?.check_running()?;
        Ok(match member.get("/readyz").await {
            Ok((503, reason)) => Check::Ready(reason),
            other => Check::Pending(format!("{other:?}")),
        })
    })
    .await
    .unwrap()
}

fn wal_dir(cluster: &Cluster, at: usize) -> PathBuf {
    cluster.members()[at].data_dir().join("member/wal")
}

/// Moves a stopped member's WAL to a separate directory, as if on another volume, and leaves a symlink. Returns the new
/// directory.
fn link_wal(cluster: &Cluster, at: usize) -> PathBuf {
    let volume = cluster.dir().join(format!("volume{at}"));
    fs::rename(wal_dir(cluster, at), &volume).unwrap();
    symlink(&volume, wal_dir(cluster, at)).unwrap();
    volume
}

#[tokio::test]
#[ignore = "needs tools"]
async fn cluster_recovers_from_transient_read_errors_at_startup() {
    let mut cluster = prepare_cluster();
    let before = start_and_fill(&mut cluster).await;
    cluster.kill_all().unwrap();
    for at in 0..3 {
        let segment = format!("--trace-path={}", newest_segment(&cluster, at).display());
        let strace = ["strace", "--daemonize", "--interruptible=waiting", "--follow-forks", "--output=/dev/null"];
        let errors = [&segment, "--trace=read,pread64", "--inject=read,pread64:error=EIO"];
        cluster.member(at).wrap(&[&strace[..], &errors].concat());
        cluster.launch(at).unwrap();
    }
    for at in 0..3 {
        let reason = wait_until_unready(cluster.member(at)).await;
        assert!(reason.contains("Input/output error"), "{reason}");
    }
    // The disks recover. Member 0 is restarted, and the others must notice the recovery while running.
    cluster.member(0).kill().unwrap();
    cluster.member(0).wrap(&[]);
    cluster.launch(0).unwrap();
    for at in [1, 2] {
        cluster.member(at).running().unwrap().stop_tracer().unwrap();
    }
    assert_recovered(&mut cluster, &before).await;
}

#[tokio::test]
async fn member_with_dangling_wal_symlink_exits_without_changes() {
    let mut cluster = prepare_cluster();
    let before = start_and_fill(&mut cluster).await;
    cluster.kill_all().unwrap();
    for at in 0..3 {
        let (volume, unmounted) = (link_wal(&cluster, at), cluster.dir().join("unmounted"));
        fs::rename(&volume, &unmounted).unwrap();
        let contents = DirSnapshot::capture(&cluster.members()[at].data_dir()).unwrap();
        cluster.launch(at).unwrap();
        let output = failure_log(&mut cluster, at).await;
        assert!(output.lines().last().unwrap().contains("member/wal"), "{output}");
        assert_eq!(contents.changes().unwrap(), []);
        assert!(!volume.exists());
        fs::rename(&unmounted, &volume).unwrap();
    }
    cluster.launch_all().await.unwrap();
    assert_recovered(&mut cluster, &before).await;
}

/// An empty WAL directory may only mean that its volume isn't mounted yet. The member must wait for the mount, instead
/// of assuming data loss at once and rejoining under a new ID.
#[tokio::test]
async fn member_with_empty_wal_dir_waits_for_mount() {
    let mut cluster = prepare_cluster();
    let before = start_and_fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let (mount_point, unmounted) = (wal_dir(&cluster, 2), cluster.dir().join("unmounted"));
    fs::rename(&mount_point, &unmounted).unwrap();
    fs::create_dir(&mount_point).unwrap();
    cluster.launch(2).unwrap();
    wait_until_unready(cluster.member(2)).await;
    for _ in 0..5 {
        put_many(&cluster, 0, 0, KEYS).await;
    }
    assert_eq!(ids_from_leader(&cluster).await, before);
    // Simulate mounting the WAL volume, by renaming the real WAL directory over the empty one. The rename also checks
    // that the waiting member wrote nothing there, because it fails on a non-empty target.
    fs::rename(&unmounted, &mount_point).unwrap();
    assert_recovered(&mut cluster, &before).await;
}

/// Stops member 2 and rolls these directories back, so that it loses writes that it has acknowledged.
async fn roll_back(cluster: &mut Cluster, directories: &[&Path]) {
    let older = |at: usize| cluster.dir().join(format!("older{at}"));
    let older: Vec<PathBuf> = (0..directories.len()).map(older).collect();
    cluster.member(2).terminate().await.unwrap();
    directories.iter().zip(&older).for_each(|(directory, older)| copy_dir(directory, older));
    cluster.launch(2).unwrap();
    cluster.member(2).ready().await.unwrap();
    put_many(cluster, 0, 0, KEYS).await;
    cluster.check_hashes_match().await.unwrap();
    cluster.member(2).kill().unwrap();
    directories.iter().zip(&older).for_each(|(directory, older)| restore_dir(older, directory));
}

/// Starts member 2 and waits until it has rejoined with a new ID. It may briefly be healthy under its old ID.
async fn assert_replaced(cluster: &mut Cluster, before: &BTreeSet<u64>) {
    let started = Instant::now();
    cluster.launch(2).unwrap();
    let member = cluster.member(2);
    wait::until("a new id", WAIT_TIMEOUT, async || {
        member.running()?.check_running()?;
        Ok(match member.id().await {
            Ok(id) if !before.contains(&id) => Check::Ready(()),
            other => Check::Pending(format!("{other:x?}")),
        })
    })
    .await
    .unwrap();
    wait_for_rejoin(cluster, 2, before).await;
    assert!(
        started.elapsed() < TRANSIENT_FAULT_TIMEOUT,
        "definite data loss must not wait for the transient fault timeout"
    );
}

/// A member that has lost data must be able to discard its old WAL and rejoin without write access to the parent of
/// `--wal-dir`. This is the usual case for a path such as `/var/lib/etcd-wal`.
#[tokio::test]
async fn member_replacement_works_with_read_only_wal_parent_dir() {
    let mut cluster = prepare_cluster();
    let (data, parent) = (cluster.members()[2].data_dir(), cluster.dir().join("lib"));
    let wal = parent.join("wal");
    cluster.member(2).flag(format!("--wal-dir={}", wal.display()));
    let before = start_and_fill(&mut cluster).await;
    roll_back(&mut cluster, &[&data, &wal]).await;
    fs::set_permissions(&parent, Permissions::from_mode(0o500)).unwrap();
    if rustix::process::geteuid().is_root() {
        cluster.member(2).wrap(&["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override"]);
    }
    assert_replaced(&mut cluster, &before).await;
    fs::set_permissions(&parent, Permissions::from_mode(0o700)).unwrap();
}

#[tokio::test]
async fn member_replacement_preserves_wal_symlink() {
    let mut cluster = prepare_cluster();
    start_and_fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let (data, volume) = (cluster.members()[2].data_dir(), link_wal(&cluster, 2));
    // Test both kinds of data loss, because the member clears its WAL directory differently: it moves an outdated copy
    // of its data aside, but deletes a corrupt WAL.
    for is_older_copy in [true, false] {
        let before = ids_from_leader(&cluster).await;
        if is_older_copy {
            roll_back(&mut cluster, &[&data, &volume]).await;
        } else {
            corrupt_wal(&volume);
        }
        assert_replaced(&mut cluster, &before).await;
        assert_eq!(fs::read_link(wal_dir(&cluster, 2)).unwrap(), volume);
        assert!(volume.join(newest_segment(&cluster, 2).file_name().unwrap()).is_file());
        cluster.member(2).terminate().await.unwrap();
    }
}

#[tokio::test]
async fn on_data_loss_stop_exits_and_keeps_corrupt_wal() {
    let mut cluster = prepare_cluster();
    let before = start_and_fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    corrupt_wal(&wal_dir(&cluster, 2));
    let contents = DirSnapshot::capture(&wal_dir(&cluster, 2)).unwrap();
    assert_exits_on_data_loss(&mut cluster, &before, "is corrupt at byte").await;
    assert_eq!(contents.losses().unwrap(), []);

    cluster.member(2).flag("--on-data-loss=replace");
    assert_replaced(&mut cluster, &before).await;
}

/// `--on-data-loss=stop` must also apply to a data directory that was replaced with an older copy. Such a copy looks
/// intact at startup. Only the leader can tell, later, that the member lacks entries it had acknowledged.
#[tokio::test]
async fn on_data_loss_stop_exits_and_keeps_rolled_back_data() {
    let mut cluster = prepare_cluster();
    let before = start_and_fill(&mut cluster).await;
    let data = cluster.members()[2].data_dir();
    roll_back(&mut cluster, &[&data]).await;
    assert_exits_on_data_loss(&mut cluster, &before, "but it has acknowledged entry").await;

    cluster.member(2).flag("--on-data-loss=replace");
    assert_replaced(&mut cluster, &before).await;
}

/// Starts member 2 twice, as a supervisor would. Both times it must exit with `reason` and keep its data.
async fn assert_exits_on_data_loss(cluster: &mut Cluster, before: &BTreeSet<u64>, reason: &str) {
    cluster.member(2).flag("--on-data-loss=stop");
    for _ in 0..2 {
        cluster.launch(2).unwrap();
        let output = failure_log(cluster, 2).await;
        let last = output.lines().last().unwrap();
        assert!(last.contains("--on-data-loss") && last.contains(reason), "{last}");
        assert_eq!(&ids_from_leader(cluster).await, before);
        assert!(cluster.members()[2].largest_sst().is_some() && newest_segment(cluster, 2).is_file());
    }
}
