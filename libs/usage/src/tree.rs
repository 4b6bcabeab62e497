//! Builds a tree of prefixes in one pass over sorted keys.

use std::cmp::Reverse;
use std::mem;

use bytes::Bytes;
use quorate_proto::insight::{UsageNode, UsageRequest};

use crate::Usage;

pub const DEFAULT_DEPTH: u32 = 3;
pub const DEFAULT_LIMIT: u32 = 10;
const MAX_DEPTH: u32 = 16;
const MAX_LIMIT: u32 = 10_000;

/// An invalid request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the depth must be at most {MAX_DEPTH}; give a longer prefix to see deeper levels")]
    Depth,
    #[error("the limit must be at most {MAX_LIMIT}; give a longer prefix to see smaller rows")]
    Limit,
    #[error("the separator must be a single byte, such as / or :")]
    Separator,
}

/// Sums up keys by prefix.
///
/// A prefix becomes a node only if its keys branch there, so a chain of single children takes one level. Each of the
/// `depth` levels keeps `limit` nodes. Memory depends on these two numbers, and not on the number of keys.
#[derive(Debug)]
pub struct TreeBuilder {
    prefix: Bytes,
    depth: usize,
    limit: usize,
    separator: u8,
    /// The known ancestors of `last`, outermost first. At most `depth`.
    ancestors: Vec<Subtree>,
    /// The node of the previous key. The next key decides which parent it gets.
    last: Option<UsageNode>,
    previous_key: Vec<u8>,
}

#[derive(Debug)]
struct Subtree {
    node: UsageNode,
    descendants: usize,
}

impl TreeBuilder {
    pub fn new(request: &UsageRequest) -> Result<Self, Error> {
        let bounded = |value, default, max| (value <= max).then_some(if value == 0 { default } else { value });
        let depth: u32 = bounded(request.depth, DEFAULT_DEPTH, MAX_DEPTH).ok_or(Error::Depth)?;
        let limit: u32 = bounded(request.limit, DEFAULT_LIMIT, MAX_LIMIT).ok_or(Error::Limit)?;
        Ok(Self {
            prefix: request.prefix.clone(),
            depth: depth as usize,
            limit: limit as usize,
            separator: match request.separator[..] {
                [] => b'/',
                [separator] => separator,
                _ => return Err(Error::Separator),
            },
            ancestors: Vec::new(),
            last: None,
            previous_key: Vec::new(),
        })
    }

    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// Adds a key. It must have the request's prefix, and be greater than the previous key.
    pub fn add(&mut self, key: &[u8], usage: Usage) {
        if usage == Usage::default() {
            return;
        }
        let common = key.iter().zip(&self.previous_key).take_while(|(new, previous)| new == previous).count();
        let shared = key[..common].iter().rposition(|byte| *byte == self.separator).map_or(0, |at| at + 1);
        let merged = self.last.take().and_then(|last| self.branch(last, &key[..shared]));
        let mut node = merged.unwrap_or_else(|| UsageNode { is_key: true, ..empty_node(key) });
        add_usage(&mut node, usage);
        self.last = Some(node);
        key.clone_into(&mut self.previous_key);
    }

    /// Returns the root, which has the request's prefix.
    pub fn finish(mut self) -> UsageNode {
        let mut root = empty_node(&self.prefix);
        let Some(last) = self.last.take() else { return root };
        let top = self.close_ancestors(last, 0).node;
        if top.is_key {
            add_usage(&mut root, Usage::from(&top));
            root.children.push(top);
        } else {
            root = UsageNode { prefix: root.prefix, ..top };
        }
        prune(&mut root, self.depth, self.limit);
        root
    }

    /// Records that the next key leaves the path of `last` after the prefix `shared`. If that is below the lowest
    /// level, returns the node that stands for both.
    fn branch(&mut self, last: UsageNode, shared: &[u8]) -> Option<UsageNode> {
        let child = self.close_ancestors(last, shared.len() + 1);
        let mut parent = match self.ancestors.pop_if(|parent| parent.node.prefix.len() == shared.len()) {
            Some(parent) => parent,
            None if self.ancestors.len() < self.depth => Subtree { node: empty_node(shared), descendants: 0 },
            None => return Some(widen(child.node, shared.len())),
        };
        self.adopt(&mut parent, child);
        self.ancestors.push(parent);
        None
    }

    /// Completes the ancestors whose prefix has at least `min_bytes`. Returns the outermost of them, or else `last`.
    fn close_ancestors(&mut self, last: UsageNode, min_bytes: usize) -> Subtree {
        let mut child = Subtree { node: last, descendants: 0 };
        while let Some(mut parent) = self.ancestors.pop_if(|parent| parent.node.prefix.len() >= min_bytes) {
            self.adopt(&mut parent, child);
            child = parent;
        }
        child
    }

    /// Adds a complete child to a node that is directly below `ancestors`.
    fn adopt(&self, parent: &mut Subtree, child: Subtree) {
        add_usage(&mut parent.node, Usage::from(&child.node));
        parent.node.children.push(child.node);
        parent.descendants += 1 + child.descendants;
        let levels = self.depth - self.ancestors.len();
        // The factor amortizes the sorting.
        if parent.descendants > 2 * levels * self.limit {
            parent.descendants = prune(&mut parent.node, levels, self.limit);
        }
    }
}

/// Makes a node of the lowest level cover one more key, which shares `shared_bytes` with the previous key.
fn widen(mut node: UsageNode, shared_bytes: usize) -> UsageNode {
    if node.is_key || shared_bytes < node.prefix.len() {
        node.prefix.truncate(shared_bytes);
        node.is_key = false;
        node.omitted_children = 2;
    } else if shared_bytes == node.prefix.len() {
        node.omitted_children += 1;
    }
    node
}

/// Keeps the `limit` largest nodes on each of `levels` levels, and sorts them. Returns their number.
fn prune(root: &mut UsageNode, levels: usize, limit: usize) -> usize {
    let (mut parents, mut kept) = (vec![root], 0);
    for level in 0..=levels {
        let mut children = Vec::new();
        for (index, parent) in parents.iter_mut().enumerate() {
            children.extend(mem::take(&mut parent.children).into_iter().map(|child| (index, child)));
        }
        children.sort_by_key(|(_, child)| Reverse(Usage::from(child).total_bytes()));
        for (rank, (index, child)) in children.into_iter().enumerate() {
            if level < levels && rank < limit {
                parents[index].children.push(child);
            } else {
                parents[index].omitted_children += 1;
            }
        }
        parents = parents.into_iter().flat_map(|parent| parent.children.iter_mut()).collect();
        kept += parents.len();
    }
    kept
}

fn empty_node(prefix: &[u8]) -> UsageNode {
    UsageNode { prefix: Bytes::copy_from_slice(prefix), ..UsageNode::default() }
}

fn add_usage(node: &mut UsageNode, usage: Usage) {
    node.keys += usage.keys;
    node.live_bytes += usage.live_bytes;
    node.history_bytes += usage.history_bytes;
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    fn builder(depth: u32, limit: u32) -> TreeBuilder {
        TreeBuilder::new(&UsageRequest { depth, limit, ..UsageRequest::default() }).unwrap()
    }

    fn usage(bytes: u64) -> Usage {
        Usage { keys: 1, live_bytes: bytes, history_bytes: 2 * bytes, versions: 0 }
    }

    fn outline(mut tree: TreeBuilder, keys: &[(&str, u64)]) -> String {
        fn show(node: &UsageNode) -> String {
            let prefix = String::from_utf8_lossy(&node.prefix);
            let mut parts: Vec<String> = node.children.iter().map(show).collect();
            parts.extend((node.omitted_children > 0).then(|| format!("+{}", node.omitted_children)));
            if node.is_key { prefix.into_owned() } else { format!("{prefix}({})", parts.join(" ")) }
        }
        keys.iter().for_each(|(key, bytes)| tree.add(key.as_bytes(), usage(*bytes)));
        show(&tree.finish())
    }

    #[test]
    fn chains_of_single_children_take_one_level() {
        let keys = [("/a/b/c/d/1", 1), ("/a/b/c/d/2", 2), ("/a/x/y", 9)];
        assert_eq!(outline(builder(1, 0), &keys), "(/a/x/y /a/b/c/d/(+2))");
        assert_eq!(outline(builder(2, 0), &keys), "(/a/x/y /a/b/c/d/(/a/b/c/d/2 /a/b/c/d/1))");
        assert_eq!(outline(builder(2, 0), &keys[..1]), "(/a/b/c/d/1)");
        assert_eq!(outline(builder(2, 0), &[]), "()");
    }

    #[test]
    fn flat_key_space_lists_largest_keys_unless_separator_splits_it() {
        let keys = [("a:1", 3), ("a:2", 4), ("b:1", 5)];
        assert_eq!(outline(builder(0, 2), &keys), "(b:1 a:2 +1)");
        let request = UsageRequest { separator: ":".into(), ..UsageRequest::default() };
        assert_eq!(outline(TreeBuilder::new(&request).unwrap(), &keys), "(a:(a:2 a:1) b:1)");
    }

    #[test]
    fn invalid_requests_are_rejected() {
        let error = |request| TreeBuilder::new(&request).unwrap_err();
        assert_eq!(error(UsageRequest { depth: MAX_DEPTH + 1, ..UsageRequest::default() }), Error::Depth);
        assert_eq!(error(UsageRequest { limit: MAX_LIMIT + 1, ..UsageRequest::default() }), Error::Limit);
        assert_eq!(error(UsageRequest { separator: "é".into(), ..UsageRequest::default() }), Error::Separator);
    }

    fn count(node: &UsageNode) -> usize {
        1 + node.children.iter().map(count).sum::<usize>()
    }

    #[test]
    fn memory_does_not_grow_with_keys() {
        let mut tree = builder(3, 10);
        for i in 0..27_000 {
            tree.add(format!("{:02}/{:02}/{:02}", i / 900, i / 30 % 30, i % 30).as_bytes(), usage(i));
            assert!(tree.ancestors.iter().map(|ancestor| count(&ancestor.node)).sum::<usize>() <= 61 + 41 + 21);
        }
        let root = tree.finish();
        assert_eq!(count(&root), 31);
        assert_eq!(root.children[0].children[0].children[0].prefix, "29/29/29");
    }

    fn check(node: &UsageNode, keys: &BTreeMap<String, u64>, levels: u32) {
        let prefix = str::from_utf8(&node.prefix).unwrap();
        let (mut sum, mut branches) = (Usage::default(), BTreeSet::new());
        for (key, bytes) in keys {
            if let Some(rest) = key.strip_prefix(prefix).filter(|rest| rest.is_empty() || !node.is_key) {
                sum += usage(*bytes);
                branches.insert(rest.split_inclusive('/').next());
            }
        }
        assert_eq!(Usage::from(node), sum);
        if !node.is_key && !prefix.is_empty() {
            assert!(branches.len() > 1);
            assert_eq!(node.children.len() + node.omitted_children as usize, branches.len());
        }
        assert!(node.children.is_sorted_by_key(|child| Reverse(child.live_bytes)));
        assert!(levels > 0 || node.children.is_empty());
        node.children.iter().for_each(|child| check(child, keys, levels - 1));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn every_node_matches_full_scan(
            keys in prop::collection::btree_map("[./a]{1,8}", 1..100u64, 0..120),
            depth in 1..5u32,
            limit in 1..12u32,
        ) {
            let mut tree = builder(depth, limit);
            keys.iter().for_each(|(key, bytes)| tree.add(key.as_bytes(), usage(*bytes)));
            let root = tree.finish();
            check(&root, &keys, depth);
            prop_assert!(count(&root) as u32 <= 1 + depth * limit);
        }
    }
}
