//! The limits of automatic repair. A member is not replaced because of a fault that can pass, or against the administrator's choice. A
//! replacement that has begun must succeed.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::Contents;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Look};

use crate::recovery::damage::{comes_back_as_new, copy, count, ids, newest_segment, put_back, put_many, refusal};

const LIMIT: Duration = Duration::from_secs(30);
/// Time for which a member waits before it takes a fault that can pass for a loss.
const PATIENCE: Duration = Duration::from_secs(60);
pub const KEYS: u32 = 50;

/// Starts the members and writes [`KEYS`] keys. Member 0 leads. Returns the members' ids.
pub async fn fill(cluster: &mut Cluster) -> BTreeSet<u64> {
    cluster.launch_all().await.unwrap();
    cluster.lead(0).await.unwrap();
    put_many(cluster, 0, 0, KEYS).await;
    cluster.must_agree().await.unwrap();
    ids(cluster).await
}

pub fn three() -> Cluster {
    Cluster::builder(Flavour::Quorate, 3).prepare().unwrap()
}

/// Waits until all members are healthy, and checks that they have the ids `before` and all keys.
pub async fn all_are_back(cluster: &mut Cluster, before: &BTreeSet<u64>) {
    let mut now = BTreeSet::new();
    for at in 0..cluster.members().len() {
        let member = cluster.member(at);
        member.ready().await.unwrap();
        assert_eq!(count(&mut member.client().await.unwrap()).await, i64::from(KEYS));
        now.insert(member.id().await.unwrap());
    }
    assert_eq!(&now, before);
    assert_eq!(&ids(cluster).await, before);
}

/// Returns the member list according to the leader. Unlike [`ids`], it asks no member that is down.
pub async fn listed(cluster: &Cluster) -> BTreeSet<u64> {
    let list = cluster.members()[0].client().await.unwrap().member_list().await.unwrap();
    list.members().iter().map(etcd_client::Member::id).collect()
}

/// Overwrites a few bytes among the first entries of a WAL, so that their checksum is wrong.
pub fn spoil(wal: &Path) {
    let segment = wal.join("0000000000000000-0000000000000000.wal");
    fs::File::options().write(true).open(segment).unwrap().write_all_at(&[0xff; 8], 3000).unwrap();
}

/// Waits until a member answers that it isn't ready, and returns the reason.
pub async fn until_unready(member: &mut Member) -> String {
    wait::until(&format!("a failed /readyz of {}", member.name()), LIMIT, async || {
        member.running()?.must_run()?;
        Ok(match member.get("/readyz").await {
            Ok((503, reason)) => Look::Yes(reason),
            other => Look::NotYet(format!("{other:?}")),
        })
    })
    .await
    .unwrap()
}

fn wal(cluster: &Cluster, at: usize) -> PathBuf {
    cluster.members()[at].data_dir().join("member/wal")
}

/// Moves the WAL of a stopped member to a directory of its own, as on another volume, and leaves a symbolic link. Returns that directory.
fn link_wal(cluster: &Cluster, at: usize) -> PathBuf {
    let volume = cluster.folder().join(format!("volume{at}"));
    fs::rename(wal(cluster, at), &volume).unwrap();
    symlink(&volume, wal(cluster, at)).unwrap();
    volume
}

#[tokio::test]
#[ignore = "needs tools"]
async fn read_errors_at_the_start_of_all_members_leave_no_mark() {
    let mut cluster = three();
    let before = fill(&mut cluster).await;
    cluster.kill_all().unwrap();
    for at in 0..3 {
        let segment = format!("--trace-path={}", newest_segment(&cluster, at).display());
        let strace = ["strace", "--daemonize", "--interruptible=waiting", "--follow-forks", "--output=/dev/null"];
        let errors = [&segment, "--trace=read,pread64", "--inject=read,pread64:error=EIO"];
        cluster.member(at).wrap(&[&strace[..], &errors].concat());
        cluster.launch(at).unwrap();
    }
    for at in 0..3 {
        let reason = until_unready(cluster.member(at)).await;
        assert!(reason.contains("Input/output error"), "{reason}");
    }
    // The storage returns. One member is restarted, and the others notice it while they wait.
    cluster.member(0).kill().unwrap();
    cluster.member(0).wrap(&[]);
    cluster.launch(0).unwrap();
    for at in [1, 2] {
        cluster.member(at).running().unwrap().end_tracer().unwrap();
    }
    all_are_back(&mut cluster, &before).await;
}

#[tokio::test]
async fn members_whose_wal_is_behind_a_dangling_link_exit_and_change_nothing() {
    let mut cluster = three();
    let before = fill(&mut cluster).await;
    cluster.kill_all().unwrap();
    for at in 0..3 {
        let (volume, unmounted) = (link_wal(&cluster, at), cluster.folder().join("unmounted"));
        fs::rename(&volume, &unmounted).unwrap();
        let contents = Contents::of(&cluster.members()[at].data_dir()).unwrap();
        cluster.launch(at).unwrap();
        let said = refusal(&mut cluster, at).await;
        assert!(said.lines().last().unwrap().contains("member/wal"), "{said}");
        assert_eq!(contents.changes().unwrap(), []);
        assert!(!volume.exists());
        fs::rename(&unmounted, &volume).unwrap();
    }
    cluster.launch_all().await.unwrap();
    all_are_back(&mut cluster, &before).await;
}

/// The others have a leader, which could replace the member at once.
#[tokio::test]
async fn a_member_with_an_empty_wal_directory_waits_for_the_mount() {
    let mut cluster = three();
    let before = fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let (mount_point, unmounted) = (wal(&cluster, 2), cluster.folder().join("unmounted"));
    fs::rename(&mount_point, &unmounted).unwrap();
    fs::create_dir(&mount_point).unwrap();
    cluster.launch(2).unwrap();
    until_unready(cluster.member(2)).await;
    for _ in 0..5 {
        put_many(&cluster, 0, 0, KEYS).await;
    }
    assert_eq!(listed(&cluster).await, before);
    // This replaces the directory in one step, as a mount does, but only if it is still empty.
    fs::rename(&unmounted, &mount_point).unwrap();
    all_are_back(&mut cluster, &before).await;
}

/// Stops member 2 and gives it back an earlier state of these directories, so that it has forgotten writes that it acknowledged.
async fn set_back(cluster: &mut Cluster, directories: &[&Path]) {
    let older = |at: usize| cluster.folder().join(format!("older{at}"));
    let older: Vec<PathBuf> = (0..directories.len()).map(older).collect();
    cluster.member(2).terminate().await.unwrap();
    directories.iter().zip(&older).for_each(|(directory, older)| copy(directory, older));
    cluster.launch(2).unwrap();
    cluster.member(2).ready().await.unwrap();
    put_many(cluster, 0, 0, KEYS).await;
    cluster.must_agree().await.unwrap();
    cluster.member(2).kill().unwrap();
    directories.iter().zip(&older).for_each(|(directory, older)| put_back(older, directory));
}

/// Starts member 2 and waits until it has replaced its former self. It may be healthy under its old id for a moment.
async fn is_replaced(cluster: &mut Cluster, before: &BTreeSet<u64>) {
    let begun = Instant::now();
    cluster.launch(2).unwrap();
    let member = cluster.member(2);
    wait::until("a new id", LIMIT, async || {
        member.running()?.must_run()?;
        Ok(match member.id().await {
            Ok(id) if !before.contains(&id) => Look::Yes(()),
            other => Look::NotYet(format!("{other:x?}")),
        })
    })
    .await
    .unwrap();
    comes_back_as_new(cluster, 2, before).await;
    assert!(begun.elapsed() < PATIENCE, "a certain loss needs no patience");
}

/// As with `/var/lib/etcd-wal`, the server's user owns the directory, but not its parent.
#[tokio::test]
async fn a_replacement_needs_no_write_access_to_the_parent_of_the_wal_directory() {
    let mut cluster = three();
    let (data, parent) = (cluster.members()[2].data_dir(), cluster.folder().join("lib"));
    let wal = parent.join("wal");
    cluster.member(2).flag(format!("--wal-dir={}", wal.display()));
    let before = fill(&mut cluster).await;
    set_back(&mut cluster, &[&data, &wal]).await;
    fs::set_permissions(&parent, Permissions::from_mode(0o500)).unwrap();
    if rustix::process::geteuid().is_root() {
        cluster.member(2).wrap(&["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override"]);
    }
    is_replaced(&mut cluster, &before).await;
    fs::set_permissions(&parent, Permissions::from_mode(0o700)).unwrap();
}

#[tokio::test]
async fn a_replaced_member_has_its_new_wal_behind_the_same_link() {
    let mut cluster = three();
    fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let (data, volume) = (cluster.members()[2].data_dir(), link_wal(&cluster, 2));
    // The member keeps an older copy of its data, but no damaged WAL.
    for is_older_copy in [true, false] {
        let before = listed(&cluster).await;
        if is_older_copy {
            set_back(&mut cluster, &[&data, &volume]).await;
        } else {
            spoil(&volume);
        }
        is_replaced(&mut cluster, &before).await;
        assert_eq!(fs::read_link(wal(&cluster, 2)).unwrap(), volume);
        assert!(volume.join(newest_segment(&cluster, 2).file_name().unwrap()).is_file());
        cluster.member(2).terminate().await.unwrap();
    }
}

#[tokio::test]
async fn on_data_loss_stop_keeps_a_damaged_member_as_it_is() {
    let mut cluster = three();
    let before = fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    spoil(&wal(&cluster, 2));
    let contents = Contents::of(&wal(&cluster, 2)).unwrap();
    stops_on_data_loss(&mut cluster, &before, "is damaged at byte").await;
    assert_eq!(contents.losses().unwrap(), []);

    cluster.member(2).flag("--on-data-loss=replace");
    is_replaced(&mut cluster, &before).await;
}

/// Only the leader can notice this loss, when the member runs already.
#[tokio::test]
async fn on_data_loss_stop_keeps_an_older_copy() {
    let mut cluster = three();
    let before = fill(&mut cluster).await;
    let data = cluster.members()[2].data_dir();
    set_back(&mut cluster, &[&data]).await;
    stops_on_data_loss(&mut cluster, &before, "but it has acknowledged entry").await;

    cluster.member(2).flag("--on-data-loss=replace");
    is_replaced(&mut cluster, &before).await;
}

/// Starts member 2 twice, as a supervisor would.
async fn stops_on_data_loss(cluster: &mut Cluster, before: &BTreeSet<u64>, reason: &str) {
    cluster.member(2).flag("--on-data-loss=stop");
    for _ in 0..2 {
        cluster.launch(2).unwrap();
        let said = refusal(cluster, 2).await;
        let last = said.lines().last().unwrap();
        assert!(last.contains("--on-data-loss") && last.contains(reason), "{last}");
        assert_eq!(&listed(cluster).await, before);
        assert!(cluster.members()[2].largest_table().is_some() && newest_segment(cluster, 2).is_file());
    }
}
