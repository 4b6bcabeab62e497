//! Releases memory when load drops: evicts old watch events and flushes idle memtables.

use std::time::Duration;

use quorate_consensus as consensus;
use quorate_machine::threads;
use quorate_store::Store;

/// Watch events stay in memory for one to two of these intervals, unless newer events evict them sooner. Slower
/// watchers read from the store.
const EVICTION_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between checks of the write rate.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The store counts as busy if at least this much is written between two checks.
const BUSY_BYTES: u64 = 64 << 10;
/// Minimum size worth flushing to an SST file when idle.
const MIN_FLUSH_BYTES: u64 = 2 << 20;
/// The number of checks, 5 minutes, after which the deletions of compactions are flushed.
const CHECKS_PER_DELETION_FLUSH: u64 = 150;

/// Periodically evicts old watch events from memory. Never returns.
pub async fn evict_old_events(store: Store) {
    loop {
        tokio::time::sleep(EVICTION_INTERVAL).await;
        let hub = store.watch().clone();
        // Freeing many events takes milliseconds. The task only fails on a panic, which terminates the process.
        let _ = threads::spawn_blocking(move || hub.evict_old()).await;
    }
}

/// Flushes the memtables when the store goes idle, and after compactions. RocksDB would otherwise keep them in memory
/// until they are full. Never returns.
pub async fn flush_when_idle(raft: consensus::Handle, store: Store) {
    let mut writes = Writes::default();
    loop {
        tokio::time::sleep(FLUSH_CHECK_INTERVAL).await;
        // A flush that runs out of space leaves the store read-only until it is reopened.
        if raft.has_full_disk() {
            continue;
        }
        let store = store.clone();
        // The task only fails on a panic, which terminates the process.
        writes = threads::spawn_blocking(move || flush_if_idle(&store, writes)).await.unwrap_or_default();
    }
}

fn flush_if_idle(store: &Store, mut writes: Writes) -> Writes {
    writes.checks += 1;
    // Deletions of old rows overlap older SST files. So RocksDB merges these files, and frees the rows.
    let frees_rows = writes.checks.is_multiple_of(CHECKS_PER_DELETION_FLUSH) && store.take_removed_old_rows();
    if (writes.has_burst_ended(store.written_bytes()) || frees_rows)
        && let Err(error) = store.flush()
    {
        tracing::debug!(%error, "failed to flush the store; its next write reports the reason");
    }
    writes
}

/// Tracks the write rate. A low rate alone causes no flush, because each adds an SST file that RocksDB doesn't merge.
#[derive(Default)]
struct Writes {
    checks: u64,
    /// [`Store::written_bytes`] at the last check.
    total_bytes: u64,
    /// Bytes written in busy intervals since the last burst ended.
    burst_bytes: u64,
}

impl Writes {
    fn has_burst_ended(&mut self, total_bytes: u64) -> bool {
        let bytes = total_bytes.saturating_sub(std::mem::replace(&mut self.total_bytes, total_bytes));
        if bytes >= BUSY_BYTES {
            self.burst_bytes += bytes;
            return false;
        }
        let has_ended = self.burst_bytes >= MIN_FLUSH_BYTES;
        if has_ended {
            self.burst_bytes = 0;
        }
        has_ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the checks that flush, given the bytes written before each one.
    fn flushes(written: &[u64]) -> Vec<usize> {
        let mut writes = Writes::default();
        (0..written.len()).filter(|at| writes.has_burst_ended(writes.total_bytes + written[*at])).collect()
    }

    #[test]
    fn store_is_flushed_once_after_burst() {
        const MIB: u64 = 1 << 20;
        assert_eq!(flushes(&[9 * MIB, MIB, 0, 0]), [2]);
        assert_eq!(flushes(&[9 * MIB, 5000, 5000]), [1], "some clients renew a lock all the time");
        assert_eq!(flushes(&[MIB, 0, MIB, 0]), [3], "the first SST file would be tiny");
    }

    #[test]
    fn day_of_light_writes_causes_no_flush() {
        assert!(flushes(&vec![BUSY_BYTES - 1; 43_200]).is_empty());
    }
}
