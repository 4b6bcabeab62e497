//! Limits the WAL by size, in both engines. The flags count entries, and 5,000 of those can take gigabytes.

use quorate_store::Store;
use quorate_wal::{SEGMENT_BYTES, Wal};

const MIN_SEGMENTS: u64 = 2;
/// A higher `--snapshot-catchup-entries` than the default raises the limit in proportion.
const CATCHUP_ENTRIES_PER_SEGMENT: u64 = 5_000 / MIN_SEGMENTS;

/// The applied entries that exceed the limit. They may be purged already.
#[derive(Debug, Clone, Copy)]
pub struct WalExcess {
    /// The index through which to purge.
    pub index: u64,
    /// The same for twice the limit. No follower may delay that purge: it lags by more than the size of a snapshot.
    pub overdue_index: u64,
}

impl WalExcess {
    /// `is_log_needed` means that a follower needs the entries after its snapshot.
    pub fn find(wal: &Wal, store: &Store, catchup_entries: u64, applied: u64, is_log_needed: bool) -> Self {
        let kept = kept_segments(store.size().in_use.unsigned_abs(), catchup_entries);
        let overdue_index = wal.purge_index(kept.saturating_mul(2), applied);
        Self { index: if is_log_needed { overdue_index } else { wal.purge_index(kept, applied) }, overdue_index }
    }
}

/// Grows with the store, as the cost of sending a snapshot does.
fn kept_segments(store_bytes: u64, catchup_entries: u64) -> usize {
    let segments = store_bytes.div_ceil(2 * SEGMENT_BYTES).max(catchup_entries.div_ceil(CATCHUP_ENTRIES_PER_SEGMENT));
    segments.max(MIN_SEGMENTS).try_into().unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_grows_with_store_and_catchup_entries() {
        let cases = [(0, 1), (256_000_000, 5_000), (1_280_000_000, 5_000), (0, 100_000)];
        assert_eq!(cases.map(|(store_bytes, entries)| kept_segments(store_bytes, entries)), [2, 2, 10, 40]);
    }
}
