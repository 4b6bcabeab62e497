//! History must never stop the writes of a cluster with default flags, and its compaction must spare watchers.

use std::process::Command;
use std::time::Duration;

use etcd_client::{AlarmAction, AlarmType, Client, DeleteOptions, GetOptions, WatchOptions};
use futures::future::join_all;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::recovery::full_disk::{put_until_refused, wait_until_writable};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const QUOTA_BYTES: usize = 16 << 20;
const VALUE_BYTES: usize = 64 << 10;
const WRITERS: usize = 8;
const COMPACTED: &str = "compacted the oldest history";

fn quota(bytes: usize) -> String {
    format!("--quota-backend-bytes={bytes}")
}

fn noise(bytes: usize) -> Vec<u8> {
    rand::random_iter().take(bytes).collect()
}

/// Each writer overwrites its key as fast as it can, and never retries. Returns the last revision.
async fn overwrite(client: &Client, bytes: usize) -> i64 {
    let write = async |writer| {
        let (mut client, value, mut revision) = (client.clone(), noise(VALUE_BYTES), 0);
        for _ in 0..bytes / VALUE_BYTES / WRITERS {
            let response = client.put(format!("key {writer}"), value.clone(), None).await.unwrap();
            revision = response.header().unwrap().revision();
        }
        revision
    };
    join_all((0..WRITERS).map(write)).await.into_iter().max().unwrap()
}

async fn has_revision(client: &mut Client, revision: i64) -> bool {
    match client.get("absent", Some(GetOptions::new().with_revision(revision))).await {
        Err(error) if error.to_string().contains("has been compacted") => false,
        response => response.is_ok() || panic!("{response:?}"),
    }
}

async fn has_alarm(client: &mut Client) -> bool {
    !client.alarm(AlarmAction::Get, AlarmType::None, None).await.unwrap().alarms().is_empty()
}

async fn restart(cluster: &mut Cluster) -> Client {
    cluster.member(0).terminate().await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.client().await.unwrap()
}

#[tokio::test]
async fn ten_quotas_of_overwrites_fail_no_write_and_are_all_recorded() {
    let cluster = Cluster::builder(Flavour::Quorate, 3).flag(quota(QUOTA_BYTES)).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = &cluster.members()[(leader + 1) % 3];
    let store_dir = tempfile::tempdir().unwrap();
    let store = format!("--store=file://{}", store_dir.path().display());
    let endpoints = format!("--endpoints={}", follower.client_url());
    let backup = Ctl::new(binaries::backup().unwrap());
    backup.run(&["take", &store, &endpoints]).await.unwrap().success().unwrap();
    let mut command = Command::new(binaries::backup().unwrap());
    command.env_clear().args(["record", &store, &endpoints]);
    let mut recorder = Process::start("recorder", command, &cluster.dir().join("recorder.log")).unwrap();
    recorder.wait_for_log("watching").await.unwrap();

    let mut client = cluster.members()[leader].client().await.unwrap();
    let revision = overwrite(&client, 10 * QUOTA_BYTES).await;
    assert!(!has_alarm(&mut client).await);
    assert!(has_revision(&mut client, revision - (QUOTA_BYTES / 2 / VALUE_BYTES) as i64).await);

    // The backup has revision 1, so this needs every change.
    let target = format!("--at-revision={revision}");
    wait::slowly_until("the recorded changes", WAIT_TIMEOUT, async || {
        let output = backup.run(&["verify", &store, &target]).await?;
        Ok(if output.code == 0 { Check::Ready(()) } else { Check::Pending(output.stdout + &recorder.log()) })
    })
    .await
    .unwrap();
    cluster.check_hashes_match().await.unwrap();
}

#[tokio::test]
async fn slow_watcher_on_another_member_gets_all_events_and_stalled_one_is_cancelled() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 2).prepare().unwrap();
    // The watchers' member has the default quota, so it never compacts.
    cluster.member(0).flag(quota(QUOTA_BYTES));
    cluster.launch_all().await.unwrap();
    cluster.transfer_leadership(1).await.unwrap();
    let client = cluster.members()[0].client().await.unwrap();
    let first = overwrite(&client, QUOTA_BYTES / 2).await;
    // Watchers that start in the past read from the store, and not from the buffer of recent events.
    let watch = async |revision| {
        let options = WatchOptions::new().with_prefix().with_start_revision(revision);
        cluster.members()[1].client().await.unwrap().watch("key", Some(options)).await.unwrap()
    };
    let (mut stalled, mut slow) = (watch(2).await, watch(first / 2).await);

    let last = first + (3 * QUOTA_BYTES / VALUE_BYTES) as i64;
    let read_slowly = async {
        let mut next = first / 2;
        while next <= last {
            let response = slow.message().await.unwrap().unwrap();
            assert!(!response.canceled(), "at revision {next}");
            for event in response.events() {
                assert_eq!(event.kv().unwrap().mod_revision(), next);
                next += 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    tokio::join!(overwrite(&client, 3 * QUOTA_BYTES), read_slowly);
    while stalled.message().await.unwrap().unwrap().compact_revision() == 0 {}
}

#[tokio::test]
async fn member_that_is_full_of_history_recovers_once_it_may_compact() {
    let builder = Cluster::builder(Flavour::Quorate, 1).flag(quota(QUOTA_BYTES));
    let mut cluster = builder.flag("--auto-compaction-retention=0").start().await.unwrap();
    let (mut client, mut revision) = (cluster.client().await.unwrap(), 1);
    while client.put("key", vec![0; VALUE_BYTES], None).await.is_ok() {
        revision += 1;
        assert!(revision as usize <= QUOTA_BYTES / VALUE_BYTES);
    }
    assert!(has_alarm(&mut client).await && has_revision(&mut client, 2).await);

    cluster.member(0).flag("--auto-compaction-retention=");
    let mut client = restart(&mut cluster).await;
    wait_until_writable(&mut client).await;
    assert!(has_revision(&mut client, revision / 2).await);
    wait::until("a size that causes no alert", WAIT_TIMEOUT, async || {
        let bytes = cluster.members()[0].status().await?.db_size() as usize;
        Ok(if bytes < QUOTA_BYTES * 9 / 10 { Check::Ready(()) } else { Check::Pending(bytes.to_string()) })
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn live_data_raises_nospace_until_keys_are_deleted() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag(quota(QUOTA_BYTES)).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    // Too little history to be worth a compaction.
    for _ in 0..4 {
        client.put("overwritten", vec![0; VALUE_BYTES], None).await.unwrap();
    }
    put_until_refused(&mut client, 0, &[0; VALUE_BYTES]).await;
    assert!(has_alarm(&mut client).await && has_revision(&mut client, 2).await);
    assert!(!cluster.member(0).running().unwrap().log().contains(COMPACTED));

    client.delete("key 1", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    wait_until_writable(&mut client).await;
}

#[tokio::test]
async fn periodic_compaction_continues_across_restarts() {
    let mut cluster =
        Cluster::builder(Flavour::Quorate, 1).flag("--auto-compaction-retention=3s").start().await.unwrap();
    wait::until("a compaction", WAIT_TIMEOUT, async || {
        let mut client = restart(&mut cluster).await;
        client.put("key", "value", None).await.unwrap();
        // Each run is far shorter than the retention.
        tokio::time::sleep(Duration::from_millis(700)).await;
        Ok(if has_revision(&mut client, 1).await { Check::Pending("revision 1".to_owned()) } else { Check::Ready(()) })
    })
    .await
    .unwrap();
}

/// The operator chooses this quota for a volume of 1 GiB. That volume can't hold a full database beside the WAL.
#[tokio::test]
#[ignore = "needs root, time"]
async fn history_never_fills_a_disk_of_twice_the_quota() {
    overwrite_on_disk(Cluster::builder(Flavour::Quorate, 1).flag(quota(512 << 20)).prepare().unwrap(), 1024, 0).await;
}

#[tokio::test]
#[ignore = "needs root, time"]
async fn history_never_fills_a_disk_that_has_other_files() {
    overwrite_on_disk(Cluster::builder(Flavour::Quorate, 1).prepare().unwrap(), 4096, 3072).await;
}

/// The WAL and the rows that RocksDB has yet to rewrite then fill the disk again and again, for a moment.
#[tokio::test]
#[ignore = "needs root, time"]
async fn overwrites_of_live_data_near_the_quota_fail_no_write_on_a_disk_of_twice_the_quota() {
    const KEYS: usize = 420;
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag(quota(512 << 20)).prepare().unwrap();
    let volume = Volume::tmpfs(cluster.dir(), 1024).await.unwrap();
    cluster.member(0).flag(format!("--data-dir={}", volume.path().join("data").display()));
    cluster.launch_all().await.unwrap();
    let (mut client, value) = (cluster.client().await.unwrap(), noise(1 << 20));
    let mut random = StdRng::seed_from_u64(0);
    // Overwrites in the order of the keys would empty whole SST files, which frees their space sooner.
    for (count, key) in (0..KEYS).chain((0..1200).map(|_| random.random_range(0..KEYS))).enumerate() {
        let written = client.put(format!("key {key}"), value.clone(), None).await;
        written.unwrap_or_else(|error| panic!("put {count}: {error}"));
    }
    let log = cluster.member(0).running().unwrap().log();
    assert!(log.contains("no space left on the disk"), "the disk was never full: {log}");
}

/// These disks are too small, so puts may fail for a moment. Writes wait only briefly for a member whose disk alone is
/// full, so on a slow machine that member may run out of space and restart.
#[tokio::test]
#[ignore = "needs root, time"]
async fn overwrites_of_live_data_near_the_quota_keep_a_quorum_running_on_disks_of_twice_the_quota() {
    const KEYS: usize = 420;
    let (mut cluster, _volumes) = start_on_small_disks().await;
    let value = noise(1 << 20);
    let write = async |writer: usize| {
        let mut client = cluster.client().await.unwrap();
        let mut random = StdRng::seed_from_u64(writer as u64);
        for key in (writer..KEYS).step_by(6).chain((0..300).map(|_| random.random_range(0..KEYS))) {
            wait::until("space for a put", WAIT_TIMEOUT, async || {
                let written = client.put(format!("key {key}"), value.clone(), None).await;
                Ok(written.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(())))
            })
            .await
            .unwrap();
        }
    };
    join_all((0..6).map(write)).await;
    let restarted = (0..3).filter(|at| cluster.member(*at).running().unwrap().log().contains("restarting the member"));
    assert!(restarted.count() < 2);
    cluster.common_revision().await.unwrap();
}

/// Starts three members with the operator's settings for volumes of 1 GiB.
pub(crate) async fn start_on_small_disks() -> (Cluster, Vec<Volume>) {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).flag(quota(512 << 20)).prepare().unwrap();
    let mut volumes = Vec::new();
    for at in 0..3 {
        let dir = cluster.dir().join(format!("disk-{at}"));
        std::fs::create_dir(&dir).unwrap();
        let volume = Volume::tmpfs(&dir, 1024).await.unwrap();
        cluster.member(at).flag(format!("--data-dir={}", volume.path().join("data").display()));
        volumes.push(volume);
    }
    cluster.launch_all().await.unwrap();
    (cluster, volumes)
}

async fn overwrite_on_disk(mut cluster: Cluster, size_mib: u32, other_mib: u64) {
    let volume = Volume::tmpfs(cluster.dir(), size_mib).await.unwrap();
    let mut other = std::fs::File::create(volume.path().join("other")).unwrap();
    std::io::copy(&mut std::io::Read::take(std::io::repeat(0), other_mib << 20), &mut other).unwrap();
    drop(other);
    cluster.member(0).flag(format!("--data-dir={}", volume.path().join("data").display()));
    cluster.launch_all().await.unwrap();
    let (client, mut peak_bytes) = (cluster.client().await.unwrap(), 0);
    for _ in 0..256 {
        overwrite(&client, 8 << 20).await;
        peak_bytes = volume.used_bytes().unwrap().max(peak_bytes);
    }
    println!("peak disk use: {} MiB", peak_bytes >> 20);
    let log = cluster.member(0).running().unwrap().log();
    assert!(log.contains(COMPACTED) && !log.contains("no space"), "{log}");
}
