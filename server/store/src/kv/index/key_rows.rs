//! All rows of one key, and the space that they use.

use quorate_usage::Usage;

use super::packed_rows::PackedRows;
use super::row::Row;
use crate::kv::revision::Revision;

#[derive(Debug, Clone, Copy)]
pub struct KeyRows<'a> {
    pub key: &'a [u8],
    pub(super) older: Option<&'a PackedRows>,
    pub(super) last: Row,
    /// The tombstone that follows `last`.
    pub(super) deleted: Option<Revision>,
}

impl KeyRows<'_> {
    pub fn count(&self) -> usize {
        1 + self.older.map_or(0, PackedRows::len) + usize::from(self.deleted.is_some())
    }

    /// Returns the rows up to the main revision `at`.
    pub fn newest_first(&self, at: i64) -> impl Iterator<Item = Row> {
        let recent = self.deleted.map(Row::Tombstone).into_iter().chain([self.last]);
        let older = self.older.into_iter().flat_map(move |rows| (0..rows.up_to(at)).rev().map(|i| rows.get(i)));
        recent.filter(move |row| row.at().main <= at).chain(older)
    }

    /// Returns the key's usage at the main revision `at`, after a compaction at `compacted`.
    ///
    /// Rows that this compaction removes never count, even if they are still here. Members remove them at different
    /// times, but must decide quotas alike.
    pub fn usage(&self, at: i64, compacted: i64) -> Usage {
        let mut usage = Usage::default();
        for (age, row) in self.newest_first(at).enumerate() {
            let bytes = (self.key.len() + row.value_bytes()) as u64;
            let is_last = row.at().main <= compacted;
            match row {
                Row::Put(_) if age == 0 => (usage.keys, usage.live_bytes) = (1, bytes),
                Row::Tombstone(_) if is_last => break,
                Row::Put(_) | Row::Tombstone(_) => usage.history_bytes += bytes,
            }
            usage.versions += 1;
            if is_last {
                break;
            }
        }
        usage
    }
}
