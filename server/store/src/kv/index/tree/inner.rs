//! An inner node: its children, the keys that separate them, and the counts for each child.

use std::ops::ControlFlow;

use super::super::growth;
use super::super::packed_keys::PackedKeys;
use super::super::row::{Row, Version};
use super::super::{KeyRows, Order};
use super::leaf::MIN_KEYS;
use super::{Bounds, Node, Split, WriteEffect};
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
    /// For each child, the number of keys that exist at the newest revision.
    live: Vec<usize>,
    /// For each child, an upper bound on the last revision that created or deleted one of its keys. For reads at or
    /// after it, the child's key count in `live` is valid.
    liveness_revision: Vec<i64>,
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
            let was_live = written.before.is_some_and(|row| row.live().is_some());
            self.live[i] = self.live[i] + usize::from(written.after.live().is_some()) - usize::from(was_live);
            self.liveness_revision[i] = self.liveness_revision[i].max(written.after.liveness_revision());
        }
        Some(written)
    }

    pub fn count(&self, bounds: Bounds<'_>, at: i64) -> usize {
        let (first, last) = self.span(bounds);
        let count = |i: usize| {
            let bounds = self.clip(bounds, i, first, last);
            let whole = bounds.from.is_none() && bounds.to.is_none();
            if whole && self.liveness_revision[i] <= at { self.live[i] } else { self.children[i].count(bounds, at) }
        };
        (first..=last).map(count).sum()
    }

    pub fn visit<F>(&self, bounds: Bounds<'_>, at: i64, order: Order, key: &mut Vec<u8>, f: &mut F) -> ControlFlow<()>
    where
        F: FnMut(&[u8], Version) -> ControlFlow<()>,
    {
        let (first, last) = self.span(bounds);
        let mut visit = |i: usize| {
            let is_empty = self.live[i] == 0 && self.liveness_revision[i] <= at;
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
        f: &mut impl FnMut(KeyRows<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let (first, last) = self.span(bounds);
        (first..=last).try_for_each(|i| self.children[i].visit_rows(self.clip(bounds, i, first, last), f))
    }

    pub fn next_change(&self, bounds: Bounds<'_>, from: i64, left: &mut usize) -> Option<i64> {
        let (first, last) = self.span(bounds);
        let mut next = i64::MAX;
        for i in first..=last {
            next = next.min(self.children[i].next_change(self.clip(bounds, i, first, last), from, left)?);
        }
        Some(next)
    }

    pub fn subtract_keys(&self, bounds: Bounds<'_>, left: &mut usize) -> Option<()> {
        let (first, last) = self.span(bounds);
        (first..=last).try_for_each(|i| self.children[i].subtract_keys(self.clip(bounds, i, first, last), left))
    }

    pub fn compact(&mut self, key: &[u8], revision: i64, dropped: impl FnMut(Revision)) -> bool {
        let i = self.child_index(key);
        let removed = self.children[i].compact(key, revision, dropped);
        if removed {
            self.rebalance(i);
        }
        removed
    }

    pub fn summary(&self) -> (usize, i64) {
        (self.live.iter().sum(), self.liveness_revision.iter().copied().max().unwrap_or(i64::MIN))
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
            + self.live.capacity() * size_of::<usize>()
            + self.liveness_revision.capacity() * size_of::<i64>()
    }

    fn from_children(separators: PackedKeys, children: Vec<Node>) -> Self {
        let (live, liveness_revision) = children.iter().map(Node::summary).unzip();
        Self { separators, children, live, liveness_revision }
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
        growth::reserve(&mut self.live, 1);
        growth::reserve(&mut self.liveness_revision, 1);
        self.children.insert(i + 1, right);
        self.live.insert(i + 1, 0);
        self.liveness_revision.insert(i + 1, 0);
        self.update_summary(i);
        self.update_summary(i + 1);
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
        self.update_summary(i);
    }

    /// Adds the children of the next node. `separator` separates the two nodes.
    fn absorb(&mut self, separator: &[u8], next: Self) {
        self.separators.insert(self.separators.len(), separator);
        self.separators.append(&next.separators);
        self.children.extend(next.children);
        self.live.extend(next.live);
        self.liveness_revision.extend(next.liveness_revision);
    }

    fn remove(&mut self, i: usize) -> Node {
        if self.separators.len() > 0 {
            self.separators.remove(i.saturating_sub(1));
        }
        self.live.remove(i);
        self.liveness_revision.remove(i);
        self.children.remove(i)
    }

    fn update_summary(&mut self, i: usize) {
        (self.live[i], self.liveness_revision[i]) = self.children[i].summary();
    }

    #[cfg(test)]
    pub fn check(&self, bounds: Bounds<'_>) -> usize {
        let len = self.len();
        assert!((1..=MAX_CHILDREN).contains(&len));
        assert_eq!([self.separators.len() + 1, self.live.len(), self.liveness_revision.len()], [len; 3]);
        let separators: Vec<_> = (0..len - 1).map(|i| self.separators.key(i)).collect();
        let mut depths = Vec::new();
        for i in 0..len {
            assert!(self.children[i].len() > 0);
            let (live, liveness_revision) = self.children[i].summary();
            assert!(self.live[i] == live && self.liveness_revision[i] >= liveness_revision);
            let from = if i == 0 { bounds.from } else { Some(&*separators[i - 1]) };
            let to = if i == len - 1 { bounds.to } else { Some(&*separators[i]) };
            depths.push(self.children[i].check(Bounds { from, to }));
        }
        assert!(depths.iter().all(|depth| *depth == depths[0]));
        depths[0] + 1
    }
}
