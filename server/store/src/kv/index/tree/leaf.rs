//! A leaf with up to 64 keys.

use std::ops::{ControlFlow, Range};

use super::super::older::OlderVersions;
use super::super::packed_keys::{PackedKeys, separator};
use super::super::packed_rows::PackedRows;
use super::super::row::{Row, Version};
use super::super::tombstones::Tombstones;
use super::super::{KeyRows, Order};
use super::{Bounds, Node, Split, Summary, WriteEffect};
use crate::kv::revision::Revision;

/// Maximum number of keys in a leaf: low enough that shifting keys on insert is cheap, and high enough to amortize the
/// per-leaf overhead.
pub const MAX_KEYS: usize = 64;
/// Maximum total key size of a leaf, unless it has only one key. It bounds the bytes that an insert must shift.
pub const MAX_BYTES: usize = 16 << 10;
/// A leaf with fewer keys is merged with a sibling if both together have at most three quarters of the maximum.
pub const MIN_KEYS: usize = MAX_KEYS / 4;
/// Number of consecutive ascending inserts after which the leaf assumes a sequential workload.
const SEQUENTIAL_INSERTS: u8 = 8;

#[derive(Debug, Default)]
pub struct Leaf {
    keys: PackedKeys,
    /// The newest row of each key, apart from `tombstones`.
    rows: PackedRows,
    tombstones: Tombstones,
    older: OlderVersions,
    /// Position of the most recently inserted key, used to detect inserts in key order. `series` counts how many keys
    /// in a row were inserted directly after each other. If it is 0, `latest` is invalid.
    latest: u8,
    series: u8,
}

impl Leaf {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.keys.search(key)
    }

    /// Returns the newest row at or before the main revision `at` of the key at `slot`.
    pub fn row(&self, slot: usize, at: i64) -> Option<Row> {
        if let Some(deleted) = self.tombstones.get(slot).filter(|deleted| deleted.main <= at) {
            return Some(Row::Tombstone(deleted));
        }
        let last = self.rows.get(slot);
        if last.at().main <= at { Some(last) } else { self.older.newest(slot, at) }
    }

    fn newest(&self, slot: usize) -> Row {
        self.tombstones.get(slot).map_or_else(|| self.rows.get(slot), Row::Tombstone)
    }

    pub fn write(&mut self, key: &[u8], decide: impl FnOnce(Option<Row>) -> Option<Row>) -> Option<WriteEffect> {
        match self.search(key) {
            Ok(slot) => {
                let before = self.newest(slot);
                let after = decide(Some(before))?;
                if let (Row::Put(_), Row::Tombstone(at)) = (before, after) {
                    self.tombstones.insert(slot, at);
                } else {
                    self.older.push(slot, self.rows.get(slot));
                    if self.tombstones.remove(slot).is_some() {
                        self.older.push(slot, before);
                    }
                    self.rows.set(slot, after);
                }
                Some(WriteEffect { before: Some(before), after, split: None })
            }
            Err(slot) => {
                let after = decide(None)?;
                self.insert(slot, key, after);
                let full = self.len() > MAX_KEYS || (self.len() > 1 && self.keys.packed_bytes() > MAX_BYTES);
                let split = full.then(|| Box::new(self.split(slot)));
                Some(WriteEffect { before: None, after, split })
            }
        }
    }

    pub fn count(&self, bounds: Bounds<'_>, at: i64) -> usize {
        let live = |&slot: &usize| {
            let newest = self.newest(slot);
            if newest.liveness_revision() <= at {
                newest.live().is_some()
            } else {
                self.row(slot, at).is_some_and(|row| row.live().is_some())
            }
        };
        self.slots(bounds).filter(live).count()
    }

    pub fn visit<F>(&self, bounds: Bounds<'_>, at: i64, order: Order, key: &mut Vec<u8>, f: &mut F) -> ControlFlow<()>
    where
        F: FnMut(&[u8], Version) -> ControlFlow<()>,
    {
        let shared = self.keys.shared();
        key.clear();
        key.extend_from_slice(shared);
        let mut visit = |slot| match self.row(slot, at) {
            Some(Row::Put(version)) => {
                key.truncate(shared.len());
                key.extend_from_slice(self.keys.suffix(slot));
                f(key, version)
            }
            _ => ControlFlow::Continue(()),
        };
        match order {
            Order::Ascending => self.slots(bounds).try_for_each(&mut visit),
            Order::Descending => self.slots(bounds).rev().try_for_each(&mut visit),
        }
    }

    pub fn visit_rows(
        &self,
        bounds: Bounds<'_>,
        f: &mut impl FnMut(KeyRows<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let shared = self.keys.shared();
        let mut key = shared.to_vec();
        self.slots(bounds).try_for_each(|slot| {
            key.truncate(shared.len());
            key.extend_from_slice(self.keys.suffix(slot));
            f(self.key_rows(slot, &key))
        })
    }

    /// Returns the rows of `key`, which is at `slot`.
    pub fn key_rows<'a>(&'a self, slot: usize, key: &'a [u8]) -> KeyRows<'a> {
        KeyRows { key, older: self.older.rows(slot), last: self.rows.get(slot), deleted: self.tombstones.get(slot) }
    }

    pub fn next_change(&self, bounds: Bounds<'_>, from: i64, left: &mut usize) -> Option<i64> {
        let slots = self.slots(bounds);
        *left = left.checked_sub(slots.len())?;
        Some(slots.map(|slot| self.next_change_at(slot, from)).min().unwrap_or(i64::MAX))
    }

    pub fn subtract_keys(&self, bounds: Bounds<'_>, left: &mut usize) -> Option<()> {
        left.checked_sub(self.slots(bounds).len()).map(|rest| *left = rest)
    }

    /// Returns the first main revision `>= from` that changed the key at `slot`, or `i64::MAX`.
    pub fn next_change_at(&self, slot: usize, from: i64) -> i64 {
        let last = self.rows.get(slot).at().main;
        if last < from {
            return self.tombstones.get(slot).map(|at| at.main).filter(|main| *main >= from).unwrap_or(i64::MAX);
        }
        let Some(older) = self.older.rows(slot) else { return last };
        let first = older.up_to(from - 1);
        if first < older.len() { older.get(first).at().main } else { last }
    }

    pub fn compact(&mut self, key: &[u8], revision: i64, mut dropped: impl FnMut(Revision)) -> bool {
        let Ok(slot) = self.search(key) else {
            return false;
        };
        let last = self.rows.get(slot).at();
        self.older.compact(slot, revision, last.main > revision, &mut dropped);
        let removed = matches!(self.newest(slot), Row::Tombstone(at) if at.main <= revision);
        if removed {
            [last].into_iter().chain(self.tombstones.remove(slot)).for_each(dropped);
            self.keys.remove(slot);
            self.rows.remove(slot..slot + 1);
            self.tombstones.key_removed(slot);
            self.older.key_removed(slot);
            self.series = 0;
        }
        removed
    }

    pub fn summary(&self) -> Summary {
        (0..self.len()).map(|slot| Summary::from(self.newest(slot))).fold(Summary::default(), Summary::merge)
    }

    /// Returns true if merging with the next leaf would leave spare capacity.
    pub fn can_absorb(&self, next: &Self) -> bool {
        self.len() + next.len() <= MAX_KEYS / 4 * 3
            && self.keys.unpacked_bytes() + next.keys.unpacked_bytes() <= MAX_BYTES / 2
    }

    /// Adds the keys of the next leaf.
    pub fn absorb(&mut self, next: Self) {
        self.tombstones.append(next.tombstones, self.len());
        self.older.append(next.older, self.len());
        self.keys.append(&next.keys);
        self.rows.append(&next.rows);
        self.series = 0;
    }

    pub fn heap_bytes(&self) -> usize {
        self.keys.heap_bytes() + self.rows.heap_bytes() + self.tombstones.heap_bytes() + self.older.heap_bytes()
    }

    fn slots(&self, bounds: Bounds<'_>) -> Range<usize> {
        let from = bounds.from.map_or(0, |from| self.keys.lower_bound(from));
        from..bounds.to.map_or(self.len(), |to| self.keys.lower_bound(to))
    }

    fn insert(&mut self, slot: usize, key: &[u8], row: Row) {
        self.keys.insert(slot, key);
        self.rows.insert(slot, row);
        self.tombstones.key_inserted(slot);
        self.older.key_inserted(slot);
        let is_sequential = self.series > 0 && slot == usize::from(self.latest) + 1;
        self.series = if is_sequential { self.series.saturating_add(1) } else { 1 };
        self.latest = slot as u8;
    }

    /// Splits off the upper part of the leaf. If keys arrive in order, it splits next to the latest insert and not in
    /// the middle, so that the leaves stay full. It does this only after a series of such inserts, because other orders
    /// would leave leaves almost empty.
    fn split(&mut self, inserted: usize) -> Split {
        let len = self.len();
        let series = self.series >= SEQUENTIAL_INSERTS;
        let at = match inserted + 1 {
            _ if self.keys.packed_bytes() > MAX_BYTES => self.keys.middle_by_bytes(),
            next if series && next == len => inserted,
            next if series => next,
            _ => len / 2,
        };
        let mut right = Leaf {
            keys: self.keys.slice(at..len),
            rows: self.rows.slice(at..len),
            tombstones: self.tombstones.split_off(at),
            older: self.older.split_off(at),
            ..Leaf::default()
        };
        let separator = separator(&self.keys.key(at - 1), &self.keys.key(at));
        self.keys = self.keys.slice(0..at);
        self.rows = self.rows.slice(0..at);
        if series && inserted >= at {
            (right.latest, right.series) = ((inserted - at) as u8, self.series);
            self.series = 0;
        } else if !series {
            self.series = 0;
        }
        Split { separator, right: Node::Leaf(right) }
    }

    #[cfg(test)]
    pub fn check(&self, bounds: Bounds<'_>) {
        let keys: Vec<_> = (0..self.keys.len()).map(|i| self.keys.key(i)).collect();
        assert_eq!(keys.len(), self.rows.len());
        assert!(keys.len() <= MAX_KEYS);
        assert!(keys.is_sorted_by(|a, b| a < b));
        assert!(keys.iter().all(|key| bounds.from.is_none_or(|from| &**key >= from)));
        assert!(keys.iter().all(|key| bounds.to.is_none_or(|to| &**key < to)));
        self.older.check(keys.len());
        for (slot, key) in keys.iter().enumerate() {
            assert!(self.key_rows(slot, key).newest_first(i64::MAX).is_sorted_by(|a, b| a.at() > b.at()));
        }
    }
}
