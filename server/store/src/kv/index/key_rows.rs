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

    /// Returns the rows from the main revision `from` on, oldest first. Each comes with the version that the key had
    /// before the row's main revision.
    pub fn since(self, from: i64) -> impl Iterator<Item = (Row, Option<Revision>)> {
        let older = self.older.map_or(0, PackedRows::len);
        let row = move |index: usize| match index.checked_sub(older) {
            None => self.older.map(|rows| rows.get(index)),
            Some(0) => Some(self.last),
            Some(1) => self.deleted.map(Row::Tombstone),
            Some(_) => None,
        };
        let first = match (self.last.at().main >= from, self.deleted) {
            (true, _) => self.older.map_or(0, |rows| rows.up_to(from - 1)),
            (false, Some(deleted)) if deleted.main >= from => older + 1,
            (false, _) => older + 2,
        };
        let (mut last, mut before) = (first.checked_sub(1).and_then(row), None);
        (first..).map_while(row).map(move |row| {
            if let Some(last) = last.replace(row).filter(|last| last.at().main < row.at().main) {
                before = last.live().map(|version| version.modified);
            }
            (row, before)
        })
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
