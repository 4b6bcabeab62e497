//! Tests the formula for a member's disk in docs/operate/sizing.md.

use etcd_client::{Client, CompactionOptions, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;

const MIB: usize = 1 << 20;
const QUOTA_MIB: u32 = 128;
const DISK_MIB: u32 = 3 * QUOTA_MIB + 1024;
/// With the history and the overhead, this fills about 90 percent of the quota.
const LIVE_MIB: u32 = 96;
const HISTORY_MIB: u32 = 16;

/// Overwrites a slot with 1 MiB from `noise`, as one large value and 64 small ones. Returns the revision.
async fn overwrite(client: &mut Client, slot: u32, noise: &[u8]) -> i64 {
    let start = rand::random_range(0..noise.len() - MIB);
    let (small, large) = noise[start..start + MIB].split_at(64 << 10);
    client.put(format!("large/{slot}"), large, None).await.unwrap();
    let puts =
        small.chunks(1 << 10).enumerate().map(|(at, value)| TxnOp::put(format!("small/{at}/{slot}"), value, None));
    client.txn(Txn::new().and_then(puts.collect::<Vec<_>>())).await.unwrap().header().unwrap().revision()
}

#[tokio::test]
#[ignore = "needs root"]
async fn disk_of_three_quotas_and_one_gib_never_fills_under_overwrites() {
    let quota = format!("--quota-backend-bytes={}", QUOTA_MIB << 20);
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag(quota).prepare().unwrap();
    let volume = Volume::tmpfs(cluster.dir(), DISK_MIB).await.unwrap();
    cluster.member(0).flag(format!("--data-dir={}", volume.path().join("data").display()));
    cluster.launch_all().await.unwrap();
    // The usual client could time out during a compaction.
    let mut client = Client::connect(cluster.endpoints(), None).await.unwrap();
    // Much larger than a compressed block, so that the values in one have nothing in common.
    let noise: Vec<u8> = rand::random_iter().take(8 * MIB).collect();

    let mut peak_bytes = 0;
    for written_mib in 1..=DISK_MIB * 3 / 2 {
        let revision = overwrite(&mut client, written_mib % LIVE_MIB, &noise).await;
        peak_bytes = volume.used_bytes().unwrap().max(peak_bytes);
        if written_mib.is_multiple_of(HISTORY_MIB) {
            client.compact(revision, Some(CompactionOptions::new().with_physical())).await.unwrap();
        }
    }
    println!("peak disk use: {} of {DISK_MIB} MiB", peak_bytes >> 20);
    // A member logs this when its disk is nearly full, and then purges its WAL early.
    let log = cluster.member(0).running().unwrap().log();
    assert!(!log.to_lowercase().contains("no space"), "{log}");
}
