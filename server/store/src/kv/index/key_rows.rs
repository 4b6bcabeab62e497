//! All rows of one key, and the space that they use.

use quorate_usage::Usage;

use super::packed_rows::PackedRows;
use super::row::Row;

#[derive(Debug, Clone, Copy)]
pub struct KeyRows<'a> {
    pub key: &'a [u8],
    pub(super) older: Option<&'a PackedRows>,
    pub(super) newest: Row,
}

impl KeyRows<'_> {
    pub fn count(&self) -> usize {
        1 + self.older.map_or(0, PackedRows::len)
    }

    /// Returns the key's usage at the main revision `at`, after a compaction at `compacted`.
    ///
    /// Rows that this compaction removes never count, even if they are still here. Members remove them at different
    /// times, but must decide quotas alike.
    pub fn usage(&self, at: i64, compacted: i64) -> Usage {
        let older = self.older.into_iter().flat_map(|rows| rows.iter().rev());
        let newest_first = std::iter::once(self.newest).chain(older).skip_while(|row| row.at().main > at);
        let mut usage = Usage::default();
        for (age, row) in newest_first.enumerate() {
            let bytes = (self.key.len() + row.value_bytes()) as u64;
            let is_last = row.at().main <= compacted;
            match row {
                Row::Put(_) if age == 0 => (usage.keys, usage.live_bytes) = (1, bytes),
                Row::Tombstone(_) if is_last => {}
                Row::Put(_) | Row::Tombstone(_) => usage.history_bytes += bytes,
            }
            if is_last {
                break;
            }
        }
        usage
    }
}
