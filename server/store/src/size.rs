//! The database size (`dbSize`), as reported to clients and compared with the backend quota (space quota).
//!
//! The size is calculated from the rows and not measured on disk. RocksDB's files grow and shrink with its compactions,
//! and the quota must not depend on that. The result is close to the size of a bbolt file with the same rows: each row
//! has a fixed overhead, and the total is a whole number of 4 KiB pages.

use quorate_machine::full_disk::DiskSpace;

use super::Store;
use super::backend::Family;

/// Size of a row's element header in a bbolt leaf page.
const ROW_OVERHEAD_BYTES: i64 = 16;
const PAGE_BYTES: i64 = 4096;
/// Size of a bbolt database without rows: two meta pages, the free list, the root and one leaf.
const EMPTY_BYTES: i64 = 5 * PAGE_BYTES;
/// What the WAL takes however small the database is: two full segments, the active one and the spare.
const WAL_BYTES: u64 = 4 * 64_000_000;
/// Other files that fill the disk never push out all history. RocksDB wouldn't return so little space anyway.
const MIN_SHARED_CAPACITY_BYTES: u64 = 64 << 20;

/// Sizes in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// The largest `in_use` since the last defragmentation. Without automatic compaction, the quota is compared with
    /// this value, as in etcd.
    pub total: i64,
    /// Size of the rows that the store contains.
    pub in_use: i64,
}

impl Store {
    /// Lowers [`Size::total`] to [`Size::in_use`]. RocksDB returns the space by itself, so this rewrites no file.
    pub fn reset_total_size(&self) {
        let _guard = self.shared.lock_writer();
        let mut state = self.shared.write();
        state.total_bytes = in_use(state.rows_bytes);
        self.shared.publish(&state);
    }

    /// Returns the size in use that the store's disk holds under constant overwrites, beside its other files.
    pub fn disk_capacity(&self) -> Option<u64> {
        let backend = self.shared.read().backend.clone();
        Some(capacity(backend.disk_space()?, self.size().in_use.unsigned_abs()))
    }
}

/// Each byte in use takes up to three, with the removed rows that RocksDB's files still have and a longer WAL.
fn capacity(disk: DiskSpace, in_use_bytes: u64) -> u64 {
    let alone = (disk.size.saturating_sub(disk.min_free() + disk.reserved() + WAL_BYTES) / 3).max(disk.size / 16);
    let beside_others = in_use_bytes + disk.free.saturating_sub(disk.min_free()) / 3;
    alone.min(beside_others.max(MIN_SHARED_CAPACITY_BYTES))
}

/// Returns the bytes that one row adds to the size. Metadata rows add nothing, because the size of an empty database
/// includes them.
pub(super) fn row_bytes(family: Family, key: usize, value: usize) -> i64 {
    match family {
        Family::Meta | Family::Auth => 0,
        _ => ROW_OVERHEAD_BYTES + key as i64 + value as i64,
    }
}

/// Returns the size of a database whose rows take `rows_bytes`, rounded up to whole pages.
pub(super) fn in_use(rows_bytes: i64) -> i64 {
    EMPTY_BYTES
        + rows_bytes.div_euclid(PAGE_BYTES) * PAGE_BYTES
        + if rows_bytes % PAGE_BYTES == 0 { 0 } else { PAGE_BYTES }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_shrinks_only_for_other_files() {
        let mib =
            |free: u64, in_use: u64| capacity(DiskSpace { size: 4096 << 20, free: free << 20 }, in_use << 20) >> 20;
        assert_eq!([mib(3900, 0), mib(1000, 1000)], [1209, 1209]);
        assert_eq!([mib(792, 0), mib(100, 500), mib(100, 1)], [200, 500, 64]);
    }
}
