//! Rolls a member back to a copy that was taken while it ran, as kubeadm does after a failed upgrade. The tests copy in
//! two steps, with writes and a flush in between.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};

use crate::recovery::data_loss::{
    copy_dir, count_keys, failure_log, member_ids, newest_segment, put_many, restore_dir, wait_for_rejoin,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Copies member 0's data directory with 10 keys, and then the part that `late` returns again with 20 keys. Kills the
/// member, and replaces its data directory with the copy.
async fn roll_back(cluster: &mut Cluster, late: fn(&Path) -> PathBuf) {
    let (dir, copy) = (cluster.members()[0].data_dir(), cluster.dir().join("copy"));
    put_many(cluster, 0, 0, 10).await;
    // `cp` fails if a file disappears, such as a temporary one just after the start.
    wait::until("a complete copy", TIMEOUT, async || {
        let _ = fs::remove_dir_all(&copy);
        let status = std::process::Command::new("cp").arg("-r").args([&dir, &copy]).status().unwrap();
        Ok(if status.success() { Check::Ready(()) } else { Check::Pending(status.to_string()) })
    })
    .await
    .unwrap();
    put_many(cluster, 0, 10, 10).await;
    cluster.members()[0].client().await.unwrap().defragment().await.unwrap();
    cluster.member(0).kill().unwrap();
    copy_dir(&late(&dir), &late(&copy));
    restore_dir(&copy, &dir);
}

fn store(dir: &Path) -> PathBuf {
    dir.join("member/store")
}

fn manifest(dir: &Path) -> PathBuf {
    let rows = store(dir).join("rows-1");
    rows.join(fs::read_to_string(rows.join("CURRENT")).unwrap().trim_end())
}

/// Checks that the member starts with `keys` keys, and keeps a new write through a crash.
async fn assert_serves(late: fn(&Path) -> PathBuf, keys: u32, message: &str) {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    roll_back(&mut cluster, late).await;
    for keys in [keys, keys + 1] {
        cluster.launch_all().await.unwrap();
        cluster.member(0).running().unwrap().wait_for_log(message).await.unwrap();
        assert_eq!(count_keys(&mut cluster.client().await.unwrap()).await, i64::from(keys));
        put_many(&cluster, 0, keys, 1).await;
        cluster.member(0).kill().unwrap();
    }
}

#[tokio::test]
async fn live_copy_starts_when_store_is_newer_than_wal() {
    assert_serves(store, 20, "was copied while the member ran").await;
}

#[tokio::test]
async fn live_copy_starts_when_fsync_watermark_is_newer_than_wal() {
    assert_serves(|dir| dir.join("member/wal/synced.tmp"), 10, "was copied while the member ran").await;
}

#[tokio::test]
async fn live_copy_starts_when_manifest_is_newer_than_sst_files() {
    assert_serves(manifest, 10, "continuing from an earlier flush").await;
}

#[tokio::test]
async fn live_copy_with_corrupt_wal_is_refused() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    roll_back(&mut cluster, store).await;
    let segment = newest_segment(&cluster, 0);
    let mut content = fs::read(&segment).unwrap();
    let at = content.windows(5).position(|bytes| bytes == b"key 5").unwrap();
    content[at] ^= 1;
    fs::write(segment, content).unwrap();
    cluster.launch(0).unwrap();
    let log = failure_log(&mut cluster, 0).await;
    assert!(log.contains("is corrupt at byte"), "{log}");
}

#[tokio::test]
async fn live_copy_of_cluster_member_rejoins_with_new_id() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let before = member_ids(&cluster).await;
    roll_back(&mut cluster, |dir| dir.join("member/wal/synced.tmp")).await;
    cluster.launch(0).unwrap();
    wait_for_rejoin(&mut cluster, 0, &before).await;
    assert_eq!(count_keys(&mut cluster.client().await.unwrap()).await, 20);
}
