//! An inner node: its children, the keys that separate them, and the counts for each child.

use std::ops::ControlFlow;

use super::super::growth;
use super::super::packed_keys::PackedKeys;
use super::super::row::{Row, Version};
use super::super::{KeyRows, Order};
use super::leaf::MIN_KEYS;
use super::{Bounds, Node, Split, Summary, WriteEffect};
use crate::kv::revision::Revision;

/// Maximum number of children of an inner node.
pub const MAX_CHILDREN: usize = 64;
/// A node with fewer children is merged with a sibling if both together have at most three quarters of the maximum.
pub const MIN_CHILDREN: usize = MAX_CHILDREN / 4;

#[derive(Debug)]
pub struct Inner {
    /// One fewer than there are children. Separator `i` is greater than every key in child `i`, and not greater than
    /// any key in child `i + 1`.
    separators: PackedKeys,
    children: Vec<Node>,
    /// One for each child.
    summaries: Vec<Summary>,
}

impl Inner {
    /// Creates a new root from the two parts of the old one.
    pub fn new(left: Node, split: Split) -> Self {
        let mut separators = PackedKeys::default();
        separators.insert(0, &split.separator);
        Self::from_children(separators, vec![left, split.right])
    }

    pub fn len(&self) -> usize {
        self.children.len()
    }

    pub fn child(&self, key: &[u8]) -> &Node {
        &self.children[self.child_index(key)]
    }

    pub fn write(&mut self, key: &[u8], decide: impl FnOnce(Option<Row>) -> Option<Row>) -> Option<WriteEffect> {
        let i = self.child_index(key);
        let mut written = self.children[i].write(key, decide)?;
        if let Some(split) = written.split.take() {
            self.insert_split(i, *split);
            written.split = (self.len() > MAX_CHILDREN).then(|| Box::new(self.split(i + 1)));
        } else {
            self.summaries[i].live -= usize::from(written.before.is_some_and(|row| row.live().is_some()));
            self.summaries[i] = self.summaries[i].merge(Summary::from(written.after));
        }
        Some(written)
    }

    pub fn count(&self, bounds: Bounds<'_>, at: i64) -> usize {
        let (first, last) = self.span(bounds);
        let count = |i: usize| {
            let bounds = self.clip(bounds, i, first, last);
            let whole = bounds.from.is_none() && bounds.to.is_none();
            let Summary { live, liveness_revision, .. } = self.summaries[i];
            if whole && liveness_revision <= at { live } else { self.children[i].count(bounds, at) }
        };
        (first..=last).map(count).sum()
    }

    pub fn visit<F>(&self, bounds: Bounds<'_>, at: i64, order: Order, key: &mut Vec<u8>, f: &mut F) -> ControlFlow<()>
    where
        F: FnMut(&[u8], Version) -> ControlFlow<()>,
    {
        let (first, last) = self.span(bounds);
        let mut visit = |i: usize| {
            let is_empty = self.summaries[i].live == 0 && self.summaries[i].liveness_revision <= at;
            if is_empty {
                return ControlFlow::Continue(());
            }
            self.children[i].visit(self.clip(bounds, i, first, last), at, order, key, f)
        };
        match order {
            Order::Ascending => (first..=last).try_for_each(&mut visit),
            Order::Descending => (first..=last).rev().try_for_each(&mut visit),
        }
    }

    pub fn visit_rows(
        &self,
        bounds: Bounds<'_>,
        from: i64,
        f: &mut impl FnMut(KeyRows<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.changed_children(bounds, from).try_for_each(|(child, bounds)| child.visit_rows(bounds, from, f))
    }

    pub fn next_change(&self, bounds: Bounds<'_>, from: i64, left: &mut usize) -> Option<i64> {
        let mut changed = self.changed_children(bounds, from);
        changed.try_fold(i64::MAX, |next, (child, bounds)| Some(next.min(child.next_change(bounds, from, left)?)))
    }

    pub fn subtract_keys(&self, bounds: Bounds<'_>, from: i64, left: &mut usize) -> Option<()> {
        self.changed_children(bounds, from).try_for_each(|(child, bounds)| child.subtract_keys(bounds, from, left))
    }

    /// Returns the children that may have changed at or after the main revision `from`, with their part of `bounds`.
    fn changed_children<'a>(&self, bounds: Bounds<'a>, from: i64) -> impl Iterator<Item = (&Node, Bounds<'a>)> {
        let (first, last) = self.span(bounds);
        let changed = (first..=last).filter(move |i| self.summaries[*i].changed_revision >= from);
        changed.map(move |i| (&self.children[i], self.clip(bounds, i, first, last)))
    }

    pub fn compact(&mut self, key: &[u8], revision: i64, dropped: impl FnMut(Revision)) -> bool {
        let i = self.child_index(key);
        let removed = self.children[i].compact(key, revision, dropped);
        if removed {
            self.rebalance(i);
        }
        removed
    }

    pub fn summary(&self) -> Summary {
        self.summaries.iter().copied().fold(Summary::default(), Summary::merge)
    }

    /// Removes and returns the only child. Returns `None` if there are no children.
    pub fn take_only_child(&mut self) -> Option<Node> {
        self.children.pop()
    }

    pub fn heap_bytes(&self) -> usize {
        let children: usize = self.children.iter().map(Node::heap_bytes).sum();
        children
            + self.separators.heap_bytes()
            + self.children.capacity() * size_of::<Node>()
            + self.summaries.capacity() * size_of::<Summary>()
    }

    fn from_children(separators: PackedKeys, children: Vec<Node>) -> Self {
        Self { separators, summaries: children.iter().map(Node::summary).collect(), children }
    }

    /// Returns the position of the child to which the key belongs.
    fn child_index(&self, key: &[u8]) -> usize {
        match self.separators.search(key) {
            Ok(i) => i + 1,
            Err(i) => i,
        }
    }

    /// Returns the indexes of the first and last child that overlap `bounds`. `first <= last` unless the range is
    /// empty.
    fn span(&self, bounds: Bounds<'_>) -> (usize, usize) {
        let first = bounds.from.map_or(0, |from| self.child_index(from));
        (first, bounds.to.map_or(self.len() - 1, |to| self.separators.lower_bound(to)))
    }

    /// Narrows a key range that spans the children `first..=last` to child `i`. Only the first child needs the lower
    /// bound, and only the last child needs the upper bound.
    fn clip<'a>(&self, bounds: Bounds<'a>, i: usize, first: usize, last: usize) -> Bounds<'a> {
        Bounds { from: bounds.from.filter(|_| i == first), to: bounds.to.filter(|_| i == last) }
    }

    /// Inserts the node split off from child `i` as child `i + 1`.
    fn insert_split(&mut self, i: usize, Split { separator, right }: Split) {
        self.separators.insert(i, &separator);
        growth::reserve(&mut self.children, 1);
        growth::reserve(&mut self.summaries, 1);
        self.summaries.insert(i + 1, right.summary());
        self.children.insert(i + 1, right);
        self.summaries[i] = self.children[i].summary();
    }

    /// Splits off the upper half of the children. If the new child is the last one, splits off only a quarter, because
    /// the keys probably arrive in order.
    fn split(&mut self, inserted: usize) -> Split {
        let at = if inserted + 1 == self.len() { MAX_CHILDREN / 4 * 3 } else { self.len() / 2 };
        let right = Self::from_children(self.separators.slice(at..self.separators.len()), self.children.split_off(at));
        let separator = self.separators.key(at - 1);
        let mut left = std::mem::take(&mut self.children);
        left.shrink_to_fit();
        *self = Self::from_children(self.separators.slice(0..at - 1), left);
        Split { separator, right: Node::Inner(right) }
    }

    /// Must be called after child `i` has lost an entry. Removes the child if it is empty, or merges it with a sibling
    /// if it has few entries.
    fn rebalance(&mut self, i: usize) {
        let len = self.children[i].len();
        if len == 0 {
            self.remove(i);
        } else if self.is_underfull(i) {
            if i + 1 < self.len() && self.can_merge(i) {
                self.merge_children(i);
            } else if i > 0 && self.can_merge(i - 1) {
                self.merge_children(i - 1);
            }
        }
    }

    fn is_underfull(&self, i: usize) -> bool {
        match &self.children[i] {
            Node::Leaf(leaf) => leaf.len() < MIN_KEYS,
            Node::Inner(inner) => inner.len() < MIN_CHILDREN,
        }
    }

    fn can_merge(&self, i: usize) -> bool {
        match (&self.children[i], &self.children[i + 1]) {
            (Node::Leaf(left), Node::Leaf(right)) => left.can_absorb(right),
            (Node::Inner(left), Node::Inner(right)) => left.len() + right.len() <= MAX_CHILDREN / 4 * 3,
            // All leaves have the same depth, so this can't happen.
            _ => false,
        }
    }

    /// Merges child `i` with the next one.
    fn merge_children(&mut self, i: usize) {
        let separator = self.separators.key(i);
        let right = self.remove(i + 1);
        match (&mut self.children[i], right) {
            (Node::Leaf(left), Node::Leaf(right)) => left.absorb(right),
            (Node::Inner(left), Node::Inner(right)) => left.absorb(&separator, right),
            _ => {}
        }
        self.summaries[i] = self.children[i].summary();
    }

    /// Adds the children of the next node. `separator` separates the two nodes.
    fn absorb(&mut self, separator: &[u8], next: Self) {
        self.separators.insert(self.separators.len(), separator);
        self.separators.append(&next.separators);
        self.children.extend(next.children);
        self.summaries.extend(next.summaries);
    }

    fn remove(&mut self, i: usize) -> Node {
        if self.separators.len() > 0 {
            self.separators.remove(i.saturating_sub(1));
        }
        self.summaries.remove(i);
        self.children.remove(i)
    }

    #[cfg(test)]
    pub fn check(&self, bounds: Bounds<'_>) -> usize {
        let len = self.len();
        assert!((1..=MAX_CHILDREN).contains(&len));
        assert_eq!([self.separators.len() + 1, self.summaries.len()], [len; 2]);
        let separators: Vec<_> = (0..len - 1).map(|i| self.separators.key(i)).collect();
        let mut depths = Vec::new();
        for i in 0..len {
            assert!(self.children[i].len() > 0);
            let (known, exact) = (self.summaries[i], self.children[i].summary());
            assert!(known.live == exact.live && known.liveness_revision >= exact.liveness_revision);
            assert!(known.changed_revision >= exact.changed_revision);
            let from = if i == 0 { bounds.from } else { Some(&*separators[i - 1]) };
            let to = if i == len - 1 { bounds.to } else { Some(&*separators[i]) };
            depths.push(self.children[i].check(Bounds { from, to }));
        }
        assert!(depths.iter().all(|depth| *depth == depths[0]));
        depths[0] + 1
    }
}
