//! A counted (order-statistic) B+tree. For each child, an inner node knows how many keys exist and the newest revision
//! at which one was created or deleted. So it takes only two searches to count the keys in a range. For an old
//! revision, only the leaves that have changed since must be visited too. Watchers skip the children that haven't
//! changed at all.

mod inner;
mod leaf;

use std::ops::ControlFlow;

use super::row::{Row, Version};
use super::{KeyRows, Order};
use crate::kv::revision::Revision;

use inner::Inner;
pub use leaf::Leaf;

#[derive(Debug)]
pub enum Node {
    Leaf(Leaf),
    Inner(Inner),
}

/// What an inner node knows about a child. Both revisions are upper bounds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Summary {
    /// The number of keys that exist at the newest revision.
    live: usize,
    /// The last main revision that created or deleted a key. For reads at or after it, `live` is valid.
    liveness_revision: i64,
    /// The last main revision that wrote a key.
    changed_revision: i64,
}

impl From<Row> for Summary {
    fn from(newest: Row) -> Self {
        let live = usize::from(newest.live().is_some());
        Self { live, liveness_revision: newest.liveness_revision(), changed_revision: newest.at().main }
    }
}

impl Summary {
    fn merge(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            liveness_revision: self.liveness_revision.max(other.liveness_revision),
            changed_revision: self.changed_revision.max(other.changed_revision),
        }
    }
}

/// The effect of a write on a node. The parent updates its counts with it.
pub struct WriteEffect {
    pub before: Option<Row>,
    pub after: Row,
    /// The upper part of the node, if it became too large. The parent must add it. Splits are rare, and the box
    /// saves copying a whole node at each level of every write.
    pub split: Option<Box<Split>>,
}

pub struct Split {
    /// Greater than every key that stays in the node, and not greater than any key in `right`.
    separator: Vec<u8>,
    right: Node,
}

/// The key range `[from, to)` within a node. `None` means unbounded on that side.
#[derive(Debug, Clone, Copy)]
pub struct Bounds<'a> {
    pub from: Option<&'a [u8]>,
    pub to: Option<&'a [u8]>,
}

impl Default for Node {
    fn default() -> Self {
        Node::Leaf(Leaf::default())
    }
}

impl Node {
    /// Returns the leaf that has the key, and the key's position in it.
    pub fn find(&self, key: &[u8]) -> Option<(&Leaf, usize)> {
        let mut node = self;
        loop {
            match node {
                Node::Inner(inner) => node = inner.child(key),
                Node::Leaf(leaf) => return leaf.search(key).ok().map(|slot| (leaf, slot)),
            }
        }
    }

    /// Calls `decide` with the newest row of the key, and writes the row that it returns. Returns `None` and writes
    /// nothing if `decide` returns `None`.
    pub fn write(&mut self, key: &[u8], decide: impl FnOnce(Option<Row>) -> Option<Row>) -> Option<WriteEffect> {
        match self {
            Node::Inner(inner) => inner.write(key, decide),
            Node::Leaf(leaf) => leaf.write(key, decide),
        }
    }

    /// Calls [`Node::write`] on the root. If the root is split, the tree grows by one level.
    pub fn write_root(&mut self, key: &[u8], decide: impl FnOnce(Option<Row>) -> Option<Row>) -> Option<WriteEffect> {
        let mut written = self.write(key, decide)?;
        if let Some(split) = written.split.take() {
            let left = std::mem::take(self);
            *self = Node::Inner(Inner::new(left, *split));
        }
        Some(written)
    }

    /// Returns the number of keys within `bounds` that existed at the main revision `at`.
    pub fn count(&self, bounds: Bounds<'_>, at: i64) -> usize {
        match self {
            Node::Inner(inner) => inner.count(bounds, at),
            Node::Leaf(leaf) => leaf.count(bounds, at),
        }
    }

    /// Calls `f` for each key within `bounds` that existed at the main revision `at`. `key` is a buffer for the
    /// complete key.
    pub fn visit<F>(&self, bounds: Bounds<'_>, at: i64, order: Order, key: &mut Vec<u8>, f: &mut F) -> ControlFlow<()>
    where
        F: FnMut(&[u8], Version) -> ControlFlow<()>,
    {
        match self {
            Node::Inner(inner) => inner.visit(bounds, at, order, key, f),
            Node::Leaf(leaf) => leaf.visit(bounds, at, order, key, f),
        }
    }

    /// Calls `f` for each key within `bounds`, including deleted keys. Skips the leaves that haven't changed at or
    /// after the main revision `from`.
    pub fn visit_rows(
        &self,
        bounds: Bounds<'_>,
        from: i64,
        f: &mut impl FnMut(KeyRows<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Node::Inner(inner) => inner.visit_rows(bounds, from, f),
            Node::Leaf(leaf) => leaf.visit_rows(bounds, f),
        }
    }

    /// Returns the first main revision `>= from` that changed a key within `bounds`, or `i64::MAX`. `left` is the
    /// number of keys that may still be scanned, and is decremented. Returns `None` if that limit is exceeded.
    pub fn next_change(&self, bounds: Bounds<'_>, from: i64, left: &mut usize) -> Option<i64> {
        match self {
            Node::Inner(inner) => inner.next_change(bounds, from, left),
            Node::Leaf(leaf) => leaf.next_change(bounds, from, left),
        }
    }

    /// Subtracts the number of keys that [`Node::visit_rows`] would visit from `left`. `None` if there are more.
    pub fn subtract_keys(&self, bounds: Bounds<'_>, from: i64, left: &mut usize) -> Option<()> {
        match self {
            Node::Inner(inner) => inner.subtract_keys(bounds, from, left),
            Node::Leaf(leaf) => leaf.subtract_keys(bounds, left),
        }
    }

    /// Removes the rows of one key that are unreachable after a compaction at `revision`. Returns true if no rows are
    /// left and the key was removed.
    pub fn compact(&mut self, key: &[u8], revision: i64, dropped: impl FnMut(Revision)) -> bool {
        match self {
            Node::Inner(inner) => inner.compact(key, revision, dropped),
            Node::Leaf(leaf) => leaf.compact(key, revision, dropped),
        }
    }

    /// Calls [`Node::compact`] on the root. If the root has only one child left, the child becomes the root.
    pub fn compact_root(&mut self, key: &[u8], revision: i64, dropped: impl FnMut(Revision)) -> bool {
        let removed = self.compact(key, revision, dropped);
        while let Node::Inner(inner) = self
            && inner.len() <= 1
        {
            *self = inner.take_only_child().unwrap_or_default();
        }
        removed
    }

    pub fn heap_bytes(&self) -> usize {
        match self {
            Node::Inner(inner) => inner.heap_bytes(),
            Node::Leaf(leaf) => leaf.heap_bytes(),
        }
    }

    /// Returns the number of keys in a leaf, or the number of children of an inner node.
    fn len(&self) -> usize {
        match self {
            Node::Inner(inner) => inner.len(),
            Node::Leaf(leaf) => leaf.len(),
        }
    }

    fn summary(&self) -> Summary {
        match self {
            Node::Inner(inner) => inner.summary(),
            Node::Leaf(leaf) => leaf.summary(),
        }
    }

    #[cfg(test)]
    pub fn check(&self, bounds: Bounds<'_>) -> usize {
        match self {
            Node::Inner(inner) => inner.check(bounds),
            Node::Leaf(leaf) => {
                leaf.check(bounds);
                0
            }
        }
    }
}
