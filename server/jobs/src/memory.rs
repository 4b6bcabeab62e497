//! Lets the memory for events and for new rows follow the load.

use std::time::Duration;

use quorate_consensus as consensus;
use quorate_machine::threads;
use quorate_store::Store;

/// Events stay in memory for one to two of these intervals, unless newer ones need the space earlier. Watchers that lag more than that read
/// the store.
const EVENT_INTERVAL: Duration = Duration::from_secs(30);
/// Pause between two checks of the rows that aren't flushed.
const ROW_INTERVAL: Duration = Duration::from_secs(2);
/// A store is quiet if these rows grow by less than this between two checks.
const QUIET_BYTES: u64 = 64 << 10;
/// Smallest amount of memory for which a quiet store writes a table.
const FLUSH_BYTES: u64 = 2 << 20;

/// Frees the memory of old events. Never ends.
pub async fn forget_old_events(store: Store) {
    loop {
        tokio::time::sleep(EVENT_INTERVAL).await;
        let hub = store.watch().clone();
        // Freeing many events takes milliseconds. This fails only if it panics, which ends the process.
        let _ = threads::spawn_blocking(move || hub.forget_old()).await;
    }
}

/// Flushes the store when it has become quiet. RocksDB would keep the new rows in memory until a memtable is full. Never ends.
pub async fn flush_when_quiet(raft: consensus::Handle, store: Store) {
    let mut before = 0;
    loop {
        tokio::time::sleep(ROW_INTERVAL).await;
        // After a flush that finds no space, the store takes no writes until it is opened again.
        if raft.has_full_disk() {
            continue;
        }
        let store = store.clone();
        // This fails only if it panics, which ends the process.
        before = threads::spawn_blocking(move || flush_if_quiet(&store, before)).await.unwrap_or_default();
    }
}

/// `before` is the size of the unflushed rows at the previous check. Returns their size for the next one.
fn flush_if_quiet(store: &Store, before: u64) -> u64 {
    let now = store.unflushed_bytes();
    if is_worth_a_flush(before, now)
        && let Err(error) = store.flush()
    {
        tracing::debug!(%error, "failed to flush the store; its next write reports the reason");
    }
    now
}

fn is_worth_a_flush(before: u64, now: u64) -> bool {
    // If there are fewer rows than before, RocksDB has flushed a full memtable.
    now >= FLUSH_BYTES && (before..before + QUIET_BYTES).contains(&now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quiet_store_with_many_new_rows_is_flushed() {
        const MIB: u64 = 1 << 20;
        assert!(is_worth_a_flush(9 * MIB, 9 * MIB));
        assert!(is_worth_a_flush(9 * MIB, 9 * MIB + 5000), "some clients renew a lock all the time");
        assert!(!is_worth_a_flush(8 * MIB, 9 * MIB), "it is busy");
        assert!(!is_worth_a_flush(15 * MIB, 3 * MIB), "it is so busy that it has filled a memtable");
        assert!(!is_worth_a_flush(MIB, MIB), "the table would be tiny");
    }
}
