//! The index: all keys and the revisions of their versions, in memory.
//!
//! ```text
//! Index ── tree/      a B+tree that counts: inner nodes know the number of live keys below, leaves hold up to 64 keys
//!          ├─ packed_keys   the keys of a node, with their common prefix stored once
//!          ├─ packed_rows   versions in 20 bytes each: revision, creation revision, number of puts and value size
//!          ├─ tombstones    one bit for each deleted key
//!          └─ older         earlier versions, only of keys that have changed since the last compaction
//! ```
//!
//! The index has the same purpose as the key index in etcd's `mvcc` package. It doesn't contain values. To read a
//! value, look it up in the backend at the revision that the index returns.

mod builder;
mod growth;
mod key_rows;
#[cfg(test)]
mod model;
mod older;
mod packed_keys;
mod packed_rows;
mod range;
mod row;
mod tombstones;
mod tree;

use std::ops::ControlFlow;

pub use builder::Builder;
pub use key_rows::KeyRows;
pub use quorate_usage::Usage;
pub use range::KeyRange;
pub use row::{RestoredRow, Row, Version};
use tree::{Bounds, Node, WriteEffect};

use super::revision::Revision;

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
    pub fn put(&mut self, key: &[u8], at: Revision, value_bytes: usize) -> (Version, Option<Revision>) {
        let mut put = None;
        self.write(key, |before| {
            let version = Row::put_after(before, at, value_bytes);
            put = Some((version, before.and_then(|row| row.live()).map(|live| live.modified)));
            Some(Row::Put(version))
        });
        put.unwrap_or((Row::put_after(None, at, value_bytes), None))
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

    /// Returns the number of keys in the range that exist at the newest revision. Takes O(log n).
    pub fn count(&self, range: &KeyRange) -> usize {
        self.count_at(range, LATEST)
    }

    /// Returns the number of keys in the range that existed at the main revision `at`, which must not be compacted.
    /// Descends the tree once per bound, and also visits the leaves in which a key was created or deleted after `at`.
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
        let at = at.unwrap_or(LATEST);
        // The caller already knows whether `f` has returned `Break`.
        let _ = match range.single() {
            Some(key) => self.get(key, at).map_or(ControlFlow::Continue(()), |version| f(key, version)),
            None if range.is_empty() => ControlFlow::Continue(()),
            None => self.root.visit(bounds(range), at, order, &mut Vec::new(), &mut f),
        };
    }

    /// Calls `f` in ascending order for each key in the range, including deleted keys, until `f` returns `Break`.
    pub fn visit_rows(&self, range: &KeyRange, f: impl FnMut(KeyRows<'_>) -> ControlFlow<()>) {
        self.visit_changed_rows(range, i64::MIN, f);
    }

    /// The same, but may skip the keys that haven't changed at or after the main revision `from`.
    pub fn visit_changed_rows(&self, range: &KeyRange, from: i64, mut f: impl FnMut(KeyRows<'_>) -> ControlFlow<()>) {
        // The caller already knows whether `f` has returned `Break`.
        let _ = match range.single() {
            Some(key) => {
                self.root.find(key).map_or(ControlFlow::Continue(()), |(leaf, slot)| f(leaf.key_rows(slot, key)))
            }
            None if range.is_empty() => ControlFlow::Continue(()),
            None => self.root.visit_rows(bounds(range), from, &mut f),
        };
    }

    /// Returns whether [`Index::visit_changed_rows`] visits at most `limit` keys. Looks at a leaf for every 50 of them.
    pub fn visits_at_most(&self, range: &KeyRange, from: i64, mut limit: usize) -> bool {
        let is_trivial = range.single().is_some() || range.is_empty();
        is_trivial || self.root.subtract_keys(bounds(range), from, &mut limit).is_some()
    }

    /// Returns the sum of [`KeyRows::usage`] at the newest revision. Visits every row in the range.
    pub fn usage(&self, range: &KeyRange, compacted: i64) -> Usage {
        let mut usage = Usage::default();
        self.visit_rows(range, |rows| {
            usage += rows.usage(LATEST, compacted);
            ControlFlow::Continue(())
        });
        usage
    }

    /// Returns the first main revision `>= from` that changed a key in the range, or `i64::MAX`. `from` must be after
    /// the last compaction. Returns `None` if it would visit more than `limit` keys.
    pub fn next_change(&self, range: &KeyRange, from: i64, mut limit: usize) -> Option<i64> {
        match range.single() {
            Some(key) => Some(self.root.find(key).map_or(i64::MAX, |(leaf, slot)| leaf.next_change_at(slot, from))),
            None if range.is_empty() => Some(i64::MAX),
            None => self.root.next_change(bounds(range), from, &mut limit),
        }
    }

    /// Removes the rows of one key that are unreachable after a compaction at `revision`. These are all rows up to
    /// `revision` except the newest of them, which is removed only if it is a tombstone. Passes their revisions to
    /// `dropped`, oldest first. Removes the key if it has no rows left.
    pub fn compact_key(&mut self, key: &[u8], revision: i64, dropped: impl FnMut(Revision)) {
        let removed = self.root.compact_root(key, revision, dropped);
        self.keys -= usize::from(removed);
    }

    /// Returns true if the version of `key` at revision `row` survives a compaction at `compacted`. Only the newest
    /// version up to `compacted` does, unless it is a tombstone.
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

    fn write(&mut self, key: &[u8], decide: impl FnOnce(Option<Row>) -> Option<Row>) -> Option<WriteEffect> {
        let written = self.root.write_root(key, decide)?;
        self.keys += usize::from(written.before.is_none());
        Some(written)
    }
}

/// Sentinel revision that selects the latest version.
const LATEST: i64 = i64::MAX;

fn bounds(range: &KeyRange) -> Bounds<'_> {
    let (from, to) = range.bounds();
    Bounds { from: Some(from), to }
}

/// Compares the tree with the model, and tests the guarantees on which readers of the store rely.
#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::model::Model;
    use super::*;

    /// A random test operation. Keys are numbers, which [`key`] converts to strings.
    #[derive(Debug, Clone)]
    enum Op {
        Put(u16),
        Delete(u16),
        /// Several changes in one revision. They may change the same key more than once.
        Txn(Vec<(bool, u8)>),
        /// Puts in key order. Generated names and restored data have this order.
        Series {
            from: u16,
            count: u16,
            step: i8,
        },
        DeleteRange {
            from: u16,
            count: u16,
        },
        /// Compacts. The value scales from the last compact revision (0) to the newest revision (255).
        Compact(u8),
        Read(Read),
    }

    #[derive(Debug, Clone)]
    struct Read {
        from: u16,
        to: u16,
        end: u8,
        /// The revision to read, scaled from the last compact revision (0) to the newest revision (255).
        age: u8,
        limit: u16,
    }

    fn key(number: u16) -> Vec<u8> {
        let kind = ["pods", "leases", "events", "", "configmaps/kube-system"][usize::from(number % 5)];
        match number % 301 {
            0 => vec![0xff; usize::from(number / 301 + 1)],
            1 => format!("/registry/{kind}/{}{number}", "long".repeat(3000)).into_bytes(),
            2 => format!("/registry/{kind}/{number}{}", "long".repeat(2000)).into_bytes(),
            _ => format!("/registry/{kind}/{number:05}").into_bytes(),
        }
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            8 => any::<u16>().prop_map(|k| Op::Put(k % 5000)),
            4 => any::<u16>().prop_map(|k| Op::Delete(k % 5000)),
            4 => prop::collection::vec(any::<(bool, u8)>(), 1..12).prop_map(Op::Txn),
            4 => (any::<u16>(), 1..900u16, prop_oneof![Just(5i8), Just(1), Just(-5)])
                .prop_map(|(from, count, step)| Op::Series { from: from % 9000, count, step }),
            3 => (any::<u16>(), 1..2500u16).prop_map(|(from, count)| Op::DeleteRange { from: from % 9000, count }),
            3 => any::<u8>().prop_map(Op::Compact),
            8 => (any::<u16>(), any::<u16>(), any::<u8>(), any::<u8>(), 0..600u16).prop_map(|(from, to, end, age, limit)| {
                Op::Read(Read { from: from % 9000, to: to % 9000, end, age, limit })
            }),
        ]
    }

    /// The tree and the model, which get the same operations.
    #[derive(Default)]
    struct IndexAndModel {
        index: Index,
        model: Model,
        now: Revision,
        compacted: i64,
        rows: Vec<(Vec<u8>, Revision)>,
    }

    impl IndexAndModel {
        fn next(&mut self) {
            self.now = Revision::new(self.now.main + 1, 0);
        }

        fn put(&mut self, key: &[u8]) {
            let value_bytes = self.rows.len();
            assert_eq!(self.index.put(key, self.now, value_bytes), self.model.put(key, self.now, value_bytes));
            self.rows.push((key.to_vec(), self.now));
            self.now.sub += 1;
        }

        fn delete(&mut self, key: &[u8]) {
            let previous = self.model.delete(key, self.now);
            assert_eq!(self.index.delete(key, self.now), previous);
            if previous.is_some() {
                self.rows.push((key.to_vec(), self.now));
                self.now.sub += 1;
            }
        }

        fn revision(&self, age: u8) -> i64 {
            self.compacted + (self.now.main - self.compacted) * i64::from(age) / 255
        }

        fn run(&mut self, op: Op) {
            self.next();
            match op {
                Op::Put(k) => self.put(&key(k)),
                Op::Delete(k) => self.delete(&key(k)),
                Op::Txn(changes) => {
                    for (put, k) in changes {
                        let key = key(u16::from(k));
                        if put { self.put(&key) } else { self.delete(&key) }
                    }
                }
                Op::Series { from, count, step } => {
                    let numbers = (0..count).map(|i| from.wrapping_add_signed(i as i16 * i16::from(step)));
                    for k in numbers {
                        self.put(&key(k % 12_000));
                        self.next();
                    }
                }
                Op::DeleteRange { from, count } => {
                    let mut keys: Vec<_> = (from..from + count).map(key).collect();
                    // Only deletions in key order share their tombstones.
                    keys[usize::from(count / 4)..].sort();
                    keys.iter().for_each(|key| self.delete(key));
                }
                Op::Compact(age) => self.compact(self.revision(age)),
                Op::Read(read) => self.read(&read),
            }
            self.index.root.check(Bounds { from: None, to: None });
            assert_eq!(self.index.len_keys(), self.model.len_keys());
        }

        fn compact(&mut self, revision: i64) {
            for (key, row) in &self.rows {
                assert_eq!(self.index.keeps(key, *row, revision), self.model.keeps(key, *row, revision));
            }
            let mut keys: Vec<_> = self.rows.iter().map(|(key, _)| key.clone()).collect();
            keys.sort();
            keys.dedup();
            let usage_before_removal = self.index.usage(&KeyRange::all(), revision);
            let mut all = Vec::new();
            for key in keys {
                let (mut dropped, mut expected) = (Vec::new(), Vec::new());
                self.index.compact_key(&key, revision, |row| dropped.push(row));
                self.model.compact_key(&key, revision, |row| expected.push(row));
                assert_eq!(dropped, expected);
                all.extend(dropped);
            }
            assert_eq!(usage_before_removal, self.model.usage(&KeyRange::all()));
            all.sort();
            self.rows.retain(|(_, row)| all.binary_search(row).is_err());
            self.compacted = revision;
        }

        fn read(&self, read: &Read) {
            let (from, mut to) = (key(read.from), key(read.to));
            match read.end % 4 {
                0 => to = b"\0".to_vec(),
                1 => to.clear(),
                _ => {}
            }
            let range = KeyRange::new(&from, &to);
            let at = self.revision(read.age);
            assert_eq!(self.index.get(&from, at), self.model.get(&from, at));
            assert_eq!(self.index.count(&range), self.model.count(&range));
            assert_eq!(self.index.count_at(&range, at), self.model.count_at(&range, at));
            assert_eq!(self.index.usage(&range, self.compacted), self.model.usage(&range));
            let next = self.model.next_change(&range, at + 1);
            assert_eq!(self.index.next_change(&range, at + 1, usize::MAX), Some(next));
            for order in [Order::Ascending, Order::Descending] {
                for at in [None, Some(at)] {
                    let (mut actual, mut expected) = (Vec::new(), Vec::new());
                    self.index.visit(&range, at, order, collect(&mut actual, read.limit));
                    self.model.visit(&range, at, order, collect(&mut expected, read.limit));
                    assert_eq!(actual, expected);
                }
            }
        }

        /// Compares all readable versions of the model with those of the index, and with an index that was restored
        /// from the rows.
        fn compare_all(&self) {
            let mut restored = Index::new();
            for (key, row) in &self.rows {
                let version = self.model.get_row(key, *row).unwrap();
                restored.restore(key, version);
                restored.restore(key, version);
            }
            restored.root.check(Bounds { from: None, to: None });
            for index in [&self.index, &restored] {
                assert_eq!(index.len_keys(), self.model.len_keys());
                for age in [0, 90, 200, 255] {
                    let (mut actual, mut expected) = (Vec::new(), Vec::new());
                    let at = Some(self.revision(age));
                    index.visit(&KeyRange::all(), at, Order::Ascending, collect(&mut actual, u16::MAX));
                    self.model.visit(&KeyRange::all(), at, Order::Ascending, collect(&mut expected, u16::MAX));
                    assert_eq!(actual, expected);
                    assert_eq!(index.count_at(&KeyRange::all(), self.revision(age)), expected.len());
                }
            }
        }
    }

    fn collect(into: &mut Vec<(Vec<u8>, Version)>, limit: u16) -> impl FnMut(&[u8], Version) -> ControlFlow<()> {
        move |key, version| {
            into.push((key.to_vec(), version));
            if into.len() > usize::from(limit) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn index_matches_reference_model(ops in prop::collection::vec(op(), 1..120)) {
            let mut pair = IndexAndModel::default();
            ops.into_iter().for_each(|op| pair.run(op));
            pair.compare_all();
            // If all keys are deleted and compacted, the index must be empty.
            pair.next();
            (0..12_000).for_each(|k| pair.delete(&key(k)));
            pair.compact(pair.now.main);
            prop_assert_eq!(pair.index.len_keys(), 0);
            prop_assert!(pair.rows.is_empty() && matches!(pair.index.root, Node::Leaf(_)));
        }
    }

    fn at(main: i64, sub: i64) -> Revision {
        Revision { main, sub }
    }

    #[test]
    fn recreated_key_restarts_at_version_1() {
        let mut index = Index::new();
        index.put(b"a", at(2, 0), 0);
        assert_eq!(index.put(b"a", at(3, 0), 0).0.version, 2);
        assert_eq!(index.delete(b"a", at(4, 0)), Some(at(3, 0)));
        assert_eq!(index.delete(b"a", at(5, 0)), None);
        assert_eq!(
            index.put(b"a", at(5, 0), 0),
            (Version { modified: at(5, 0), created: 5, version: 1, value_bytes: 0 }, None)
        );
        assert_eq!(index.get(b"a", 3).map(|v| (v.created, v.version)), Some((2, 2)));
        assert_eq!(index.get(b"a", 4), None);
        assert_eq!(index.get(b"a", 1), None);
    }

    #[test]
    fn key_can_be_deleted_and_recreated_in_one_revision() {
        let mut index = Index::new();
        index.put(b"a", at(2, 0), 0);
        index.delete(b"a", at(3, 0));
        index.put(b"a", at(3, 1), 0);
        index.delete(b"a", at(4, 0));
        index.put(b"a", at(4, 1), 0);
        index.put(b"a", at(4, 2), 0);
        assert_eq!(index.get(b"a", 3), Some(Version { modified: at(3, 1), created: 3, version: 1, value_bytes: 0 }));
        assert_eq!(index.get(b"a", 4), Some(Version { modified: at(4, 2), created: 4, version: 2, value_bytes: 0 }));
        assert_eq!([1, 2, 3, 4].map(|at| index.count_at(&KeyRange::all(), at)), [0, 1, 1, 1]);
        let mut dropped = Vec::new();
        index.compact_key(b"a", 3, |row| dropped.push(row));
        assert_eq!(dropped, [at(2, 0), at(3, 0)]);
        assert!(index.keeps(b"a", at(3, 1), 3) && !index.keeps(b"a", at(3, 0), 3));
    }

    #[test]
    fn history_has_versions_and_tombstones_that_survive_compaction() {
        let mut index = Index::new();
        index.put(b"a", at(2, 0), 1000);
        index.put(b"a", at(3, 0), 100);
        index.delete(b"a", at(4, 0));
        index.put(b"a", at(5, 0), 10);
        let usage = [-1, 2, 3, 4, 5].map(|compacted| index.usage(&KeyRange::all(), compacted));
        assert_eq!(
            usage,
            [(1103, 4), (1103, 4), (102, 3), (0, 1), (0, 1)].map(|(history_bytes, versions)| Usage {
                keys: 1,
                live_bytes: 11,
                history_bytes,
                versions
            })
        );

        let (leaf, slot) = index.root.find(b"a").unwrap();
        let earlier = [1, 3, 4].map(|revision| leaf.key_rows(slot, b"a").usage(revision, -1));
        assert_eq!(earlier.map(|usage| (usage.live_bytes, usage.history_bytes)), [(0, 0), (101, 1001), (0, 1103)]);
    }

    #[test]
    fn compacting_tombstone_removes_key() {
        let mut index = Index::new();
        index.put(b"a", at(2, 0), 0);
        index.delete(b"a", at(3, 0));
        index.compact_key(b"a", 2, |_| unreachable!("the put is still readable at 2"));
        assert_eq!((index.len_keys(), index.count(&KeyRange::all())), (1, 0));
        let mut dropped = Vec::new();
        index.compact_key(b"a", 3, |row| dropped.push(row));
        assert_eq!((dropped, index.len_keys()), (vec![at(2, 0), at(3, 0)], 0));
    }

    #[test]
    fn sequential_inserts_keep_leaves_full() {
        let mut index = Index::new();
        for i in 0..100_000 {
            index.put(format!("{i:064}").as_bytes(), at(i + 2, 0), 0);
        }
        index.root.check(Bounds { from: None, to: None });
        assert!(index.memory_bytes() < 36 * 100_000, "{} bytes", index.memory_bytes());
    }

    #[test]
    fn chunked_scan_is_unaffected_by_interleaved_writes() {
        let mut index = Index::new();
        for i in 0..1000 {
            index.put(&key(i), at(2, i.into()), 0);
        }
        for order in [Order::Ascending, Order::Descending] {
            let mut expected = Vec::new();
            index.visit(&KeyRange::all(), Some(2), order, collect(&mut expected, u16::MAX));
            let (mut actual, mut range, mut revision) = (Vec::new(), KeyRange::all(), 3);
            loop {
                let before = actual.len();
                index.visit(&range, Some(2), order, collect(&mut actual, before as u16 + 99));
                let Some((last, _)) = actual.last().filter(|_| actual.len() > before) else {
                    break;
                };
                range = if order == Order::Ascending { range.after(last) } else { range.before(last) };
                for i in 0..50 {
                    index.put(&key(i * 13 + before as u16), at(revision, i.into()), 0);
                }
                index.delete(&key(before as u16), at(revision + 1, 0));
                revision += 2;
            }
            assert_eq!(actual, expected);
        }
    }

    /// The tree first grows to three levels of inner nodes, and then shrinks to a single leaf.
    #[test]
    fn tree_keeps_invariants_while_shrinking() {
        let count = 150_000;
        // 7919 and `count` are coprime, so this yields each key once, in scattered order.
        let name = |i: i64| format!("/registry/{:06}", i * 7919 % count).into_bytes();
        let mut index = Index::new();
        (0..count).for_each(|i| assert_eq!(index.put(&name(i), at(i + 2, 0), 0).1, None));
        assert_eq!(index.root.check(Bounds { from: None, to: None }), 3);
        let mut revision = count + 2;
        for step in 0..25 {
            let left: Vec<_> = (step * count / 25..count).map(name).collect();
            let (removed, kept) = left.split_at(count as usize / 25);
            for key in removed {
                assert!(index.delete(key, at(revision, 0)).is_some());
                index.compact_key(key, revision, |_| {});
                revision += 1;
            }
            index.root.check(Bounds { from: None, to: None });
            assert_eq!(index.count(&KeyRange::all()), kept.len());
            assert!(kept.iter().all(|key| index.get(key, LATEST).is_some()));
        }
        assert!(matches!(&index.root, Node::Leaf(leaf) if leaf.len() == 0));
    }

    #[test]
    fn deleting_all_keys_at_once_takes_less_than_one_byte_per_key() {
        const KEYS: i64 = 100_000;
        let key = |number: i64| format!("key/{number:08}").into_bytes();
        let (mut index, mut compacted) = (Index::new(), Index::new());
        for number in 0..KEYS {
            index.put(&key(number), Revision::new(2 + number, 0), 1);
        }
        let limit_bytes = index.memory_bytes() + KEYS as usize;
        for number in 0..KEYS {
            let at = Revision::new(2 + KEYS, number);
            index.delete(&key(number), at).unwrap();
            // A restart reads only these rows, after a compaction at their revision.
            compacted.restore(&key(number), Row::Tombstone(at));
        }
        assert!(index.memory_bytes() < limit_bytes && compacted.memory_bytes() < limit_bytes);
    }
}
