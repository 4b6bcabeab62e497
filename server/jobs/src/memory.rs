//! Releases memory when load drops: evicts old watch events and flushes idle memtables.

use std::time::Duration;

use quorate_consensus as consensus;
use quorate_machine::threads;
use quorate_store::Store;

/// Watch events stay in memory for one to two of these intervals, unless newer events evict them sooner. Slower
/// watchers read from the store.
const EVICTION_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between checks of the memtable size.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The store counts as idle if its memtables grow by less than this between two checks.
const IDLE_GROWTH_BYTES: u64 = 64 << 10;
/// Minimum memtable size worth flushing to an SST file when idle.
const MIN_FLUSH_BYTES: u64 = 2 << 20;

/// Periodically evicts old watch events from memory. Never returns.
pub async fn evict_old_events(store: Store) {
    loop {
        tokio::time::sleep(EVICTION_INTERVAL).await;
        let hub = store.watch().clone();
        // Freeing many events takes milliseconds. The task only fails on a panic, which terminates the process.
        let _ = threads::spawn_blocking(move || hub.evict_old()).await;
    }
}

/// Flushes the memtables when the store goes idle. RocksDB would otherwise keep them in memory until they are full.
/// Never returns.
pub async fn flush_when_idle(raft: consensus::Handle, store: Store) {
    let mut before = 0;
    loop {
        tokio::time::sleep(FLUSH_CHECK_INTERVAL).await;
        // A flush that runs out of space leaves the store read-only until it is reopened.
        if raft.has_full_disk() {
            continue;
        }
        let store = store.clone();
        // The task only fails on a panic, which terminates the process.
        before = threads::spawn_blocking(move || flush_if_idle(&store, before)).await.unwrap_or_default();
    }
}

/// Flushes if the memtables have barely grown from `before` bytes. Returns the size to pass to the next check.
fn flush_if_idle(store: &Store, before: u64) -> u64 {
    let now = store.unflushed_bytes();
    if should_flush(before, now)
        && let Err(error) = store.flush()
    {
        tracing::debug!(%error, "failed to flush the store; its next write reports the reason");
    }
    now
}

fn should_flush(before: u64, now: u64) -> bool {
    // A smaller size than before means that RocksDB has flushed a full memtable, so the store is busy.
    now >= MIN_FLUSH_BYTES && (before..before + IDLE_GROWTH_BYTES).contains(&now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memtable_is_flushed_only_when_large_and_idle() {
        const MIB: u64 = 1 << 20;
        assert!(should_flush(9 * MIB, 9 * MIB));
        assert!(should_flush(9 * MIB, 9 * MIB + 5000), "some clients renew a lock all the time");
        assert!(!should_flush(8 * MIB, 9 * MIB), "it is busy");
        assert!(!should_flush(15 * MIB, 3 * MIB), "it is so busy that it has filled a memtable");
        assert!(!should_flush(MIB, MIB), "the SST file would be tiny");
    }
}
