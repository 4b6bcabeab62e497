//! The index: all keys and the revisions of their versions, in memory.
//!
//! ```text
//! Index ── tree/      a B+tree that counts: inner nodes know the number of live keys below, leaves hold up to 64 keys
//!          ├─ packed_keys   the keys of a node, with their common prefix stored once
//!          ├─ packed_rows   versions in 16 bytes each: revision, creation revision and number of puts
//!          └─ older         earlier versions, only of keys that have changed since the last compaction
//! ```
//!
//! The index has the same purpose as the key index in etcd's `mvcc` package. It doesn't contain values. To read a value,
//! look it up in the backend at the revision that the index returns.

mod growth;
#[cfg(test)]
mod model;
mod older;
mod packed_keys;
mod packed_rows;
mod range;
mod row;
#[cfg(test)]
mod tests;
mod tree;

use std::ops::ControlFlow;

pub use range::KeyRange;
pub use row::{RestoredRow, Row, Version};

use super::revision::Revision;
use tree::{Bounds, Node, Written};

/// The order in which [`Index::visit`] visits the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Order {
    #[default]
    Ascending,
    Descending,
}

/// Every key that has a row in the history, including deleted keys, in key order.
#[derive(Debug, Default)]
pub struct Index {
    root: Node,
    keys: usize,
}

impl Index {
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a put at `at`, which must be after every row of the key. Returns the new version, and the revision of
    /// the version that it replaces.
    pub fn put(&mut self, key: &[u8], at: Revision) -> (Version, Option<Revision>) {
        let mut put = None;
        self.write(key, |before| {
            let version = Row::put_after(before, at);
            put = Some((version, before.and_then(|row| row.live()).map(|live| live.modified)));
            Some(Row::Put(version))
        });
        put.unwrap_or((Row::put_after(None, at), None))
    }

    /// Records a deletion at `at`, which must be after every row of the key. Returns the revision of the deleted
    /// version. Returns `None` and changes nothing if the key doesn't exist.
    pub fn delete(&mut self, key: &[u8], at: Revision) -> Option<Revision> {
        let written = self.write(key, |before| before?.live().map(|_| Row::Tombstone(at)))?;
        Some(written.before?.at())
    }

    /// Returns the version of a key at the main revision `at`. If `at` is the newest revision or later, this is the
    /// current version.
    pub fn get(&self, key: &[u8], at: i64) -> Option<Version> {
        let (leaf, slot) = self.root.find(key)?;
        leaf.row(slot, at)?.live()
    }

    /// Returns the number of keys in the range that exist at the newest revision. Searches the tree twice, in O(log n).
    pub fn count(&self, range: &KeyRange) -> usize {
        self.count_at(range, NOW)
    }

    /// Returns the number of keys in the range that existed at the main revision `at`, which must not be compacted.
    /// Searches the tree twice, and also visits the leaves in which a key was created or deleted after `at`.
    pub fn count_at(&self, range: &KeyRange, at: i64) -> usize {
        match range.single() {
            Some(key) => usize::from(self.get(key, at).is_some()),
            None if range.is_empty() => 0,
            None => self.root.count(bounds(range), at),
        }
    }

    /// Calls `f` for each key in the range that exists at the main revision `at`, until `f` returns `Break`. `None`
    /// means the newest revision.
    ///
    /// The first key is found in O(log n). So a long visit can be split into parts, which continue with
    /// [`KeyRange::after`] or [`KeyRange::before`]. If `at` is given, writes between the parts don't change the result.
    pub fn visit(
        &self,
        range: &KeyRange,
        at: Option<i64>,
        order: Order,
        mut f: impl FnMut(&[u8], Version) -> ControlFlow<()>,
    ) {
        let at = at.unwrap_or(NOW);
        // The caller already knows whether `f` has returned `Break`.
        let _ = match range.single() {
            Some(key) => self.get(key, at).map_or(ControlFlow::Continue(()), |version| f(key, version)),
            None if range.is_empty() => ControlFlow::Continue(()),
            None => self.root.visit(bounds(range), at, order, &mut Vec::new(), &mut f),
        };
    }

    /// Returns the first main revision from `from` on that has changed a key in the range, or else `i64::MAX`.
    /// `from` must be after the last compaction. Returns `None` if the range has more than `limit` keys.
    pub fn next_change(&self, range: &KeyRange, from: i64, mut limit: usize) -> Option<i64> {
        match range.single() {
            Some(key) => Some(self.root.find(key).map_or(i64::MAX, |(leaf, slot)| leaf.change_of(slot, from))),
            None if range.is_empty() => Some(i64::MAX),
            None => self.root.next_change(bounds(range), from, &mut limit),
        }
    }

    /// Removes the rows of one key that are unreachable after a compaction at `revision`. These are all rows up to
    /// `revision` except the newest of them, which is removed only if it is a tombstone. Passes their revisions to
    /// `dropped`, oldest first. Removes the key if it has no rows left.
    pub fn compact_key(&mut self, key: &[u8], revision: i64, dropped: impl FnMut(Revision)) {
        let gone = self.root.compact_root(key, revision, dropped);
        self.keys -= usize::from(gone);
    }

    /// Returns true if a compaction at `compacted` keeps the row that was written to this key at `row`. This is the
    /// newest row up to `compacted`, unless it is a tombstone.
    pub fn keeps(&self, key: &[u8], row: Revision, compacted: i64) -> bool {
        self.get(key, compacted).is_some_and(|version| version.modified == row)
    }

    /// Adds a row that was read from disk. The rows of a key must come in the order of their revisions. Ignores a row
    /// that isn't newer than the known ones, so it does no harm to read some rows twice.
    pub fn restore(&mut self, key: &[u8], row: RestoredRow) {
        self.write(key, |before| before.is_none_or(|before| before.at() < row.at()).then_some(row));
    }

    /// Returns the number of keys, including deleted keys whose tombstone isn't compacted yet.
    pub fn len_keys(&self) -> usize {
        self.keys
    }

    /// Returns the number of bytes of memory that the index uses, without the overhead of the allocator. This visits
    /// every leaf, which takes about one millisecond for a million keys, so it is meant for metrics and not for every
    /// request.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.root.heap_bytes()
    }

    fn write(&mut self, key: &[u8], decide: impl FnOnce(Option<Row>) -> Option<Row>) -> Option<Written> {
        let written = self.root.write_root(key, decide)?;
        self.keys += usize::from(written.before.is_none());
        Some(written)
    }
}

/// A main revision after all rows.
const NOW: i64 = i64::MAX;

fn bounds(range: &KeyRange) -> Bounds<'_> {
    let (from, to) = range.bounds();
    Bounds { from: Some(from), to }
}
