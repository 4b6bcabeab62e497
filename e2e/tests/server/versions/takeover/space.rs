//! Tests imports on a disk that is too small for a second, uncompressed copy of the data.

use std::fs::File;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::{QUORATE, etcdctl, select, start};
use crate::recovery::data_loss::failure_log;

/// What a member needs to run, and half the size of the values.
const FREE_BYTES: u64 = 363_000_000 + 5_000_000;

/// Returns a stopped member of etcd that has 10 MB of values.
async fn etcd_on_small_disk(byte: fn() -> u8) -> (Cluster, Volume) {
    let mut cluster = Cluster::builder(Flavour::Upstream, 1).prepare().unwrap();
    let volume = Volume::tmpfs(cluster.dir(), 512).await.unwrap();
    cluster.member(0).flag(format!("--data-dir={}", volume.path().join("data").display()));
    cluster.launch_all().await.unwrap();
    let value: Vec<u8> = std::iter::repeat_with(byte).take(1_000_000).collect();
    for key in 0..10 {
        cluster.client().await.unwrap().put(key.to_string(), value.clone(), None).await.unwrap();
    }
    cluster.member(0).terminate().await.unwrap();
    let (disk, filler) = (statvfs(volume.path()).unwrap(), File::create(volume.path().join("other")).unwrap());
    fallocate(filler, FallocateFlags::empty(), 0, disk.f_bavail * disk.f_frsize - FREE_BYTES).unwrap();
    (cluster, volume)
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_succeeds_if_compressed_data_fits() {
    let (mut cluster, _volume) = etcd_on_small_disk(|| b'a').await;
    start(&mut cluster, QUORATE).await;
    assert_eq!(etcdctl(cluster.member(0), "del 9").await, "1\n");
    etcdctl(cluster.member(0), "put greeting hello").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_that_leaves_no_space_to_run_is_refused_and_etcd_starts_again() {
    let (mut cluster, _volume) = etcd_on_small_disk(rand::random).await;
    select(&mut cluster, QUORATE);
    cluster.launch(0).unwrap();
    let log = failure_log(&mut cluster, 0).await;
    assert!(log.lines().last().unwrap().contains("enlarge the disk"), "{log}");
    start(&mut cluster, "3.7").await;
    assert_eq!(etcdctl(cluster.member(0), "del 9").await, "1\n");
}
