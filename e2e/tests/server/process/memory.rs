//! Checks that an idle member releases its memory, and that a quiet one doesn't flush for that.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};

/// Timeout for an idle member to release its memory. It is long because the newest Raft log entries stay cached for up
/// to 20 s.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Without the mapped binary, of which the page cache keeps between 33 and 45 MB resident.
const MAX_IDLE_BYTES: u64 = 20_000_000;

#[tokio::test]
#[ignore = "needs time"]
async fn idle_member_flushes_memtables_and_uses_under_20_mb() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    // Write too little to fill a RocksDB memtable or to trigger a Raft snapshot, so that only idleness can cause the
    // flush.
    for key in 0..64 {
        client.put(format!("key/{key}"), vec![b'x'; 64 << 10], None).await.unwrap();
    }
    let pid = cluster.member(0).running().unwrap().pid();
    wait::until("a flushed store and little memory", WAIT_TIMEOUT, async || {
        Ok(match (cluster.members()[0].largest_sst().is_some(), ResourceUsage::from_pid(pid)?.anonymous_bytes) {
            (true, ..MAX_IDLE_BYTES) => Check::Ready(()),
            (is_flushed, bytes) => Check::Pending(format!("flushed: {is_flushed}, anonymous: {bytes} bytes")),
        })
    })
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "needs time"]
async fn quiet_member_writes_no_sst_files() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    // The rate is the subject. These puts span four checks for idleness.
    let mut pace = tokio::time::interval(Duration::from_millis(200));
    let before = cluster.members()[0].largest_sst();
    for _ in 0..40 {
        pace.tick().await;
        client.put("key", vec![b'x'; 500], None).await.unwrap();
    }
    assert_eq!(cluster.members()[0].largest_sst(), before);
}
