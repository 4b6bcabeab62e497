//! The database size (`dbSize`), as reported to clients and compared with the backend quota (space quota).
//!
//! The size is calculated from the rows and not measured on disk. RocksDB's files grow and shrink with its compactions,
//! and the quota must not depend on that. The result is close to the size of a bbolt file with the same rows: each row
//! has a fixed overhead, and the total is a whole number of 4 KiB pages.

use super::backend::Family;

/// Size of a row's element header in a bbolt leaf page.
const ROW_OVERHEAD_BYTES: i64 = 16;
const PAGE_BYTES: i64 = 4096;
/// Size of a bbolt database without rows: two meta pages, the free list, the root and one leaf.
const EMPTY_BYTES: i64 = 5 * PAGE_BYTES;

/// Sizes in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// The largest `in_use` since the last defragmentation. The quota is compared with this value.
    pub total: i64,
    /// Size of the rows that the store contains.
    pub in_use: i64,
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
