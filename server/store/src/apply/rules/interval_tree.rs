//! etcd looks permissions up in a red-black interval tree. For a range that ends before it starts, the result depends
//! on the shape of that tree, so this module builds one with the same shape.

use std::cmp::Ordering;

use quorate_proto::authpb::Permission;

use super::Rules;

/// Returns whether etcd finds that the permissions, in the order of their roles, cover a request's range.
pub fn covers<'a>(rules: Rules, granted: impl Iterator<Item = &'a Permission>, key: &[u8], range_end: &[u8]) -> bool {
    let mut root = None;
    for permission in granted {
        insert(&mut root, Interval::new(&permission.key, &permission.range_end), rules);
        paint(&mut root, false);
    }
    let (wanted, mut found) = (Interval::new(key, range_end), Vec::new());
    search(&root, &wanted, &mut found);
    let Some((first, rest)) = found.split_first() else { return false };
    let end = rest.iter().try_fold(&first.end, |end, next| (next.start <= *end).then(|| end.max(&next.end)));
    first.start <= wanted.start && end.is_some_and(|end| *end >= wanted.end)
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Bound {
    Key(Vec<u8>),
    Infinite,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    start: Bound,
    end: Bound,
}

impl Interval {
    fn new(key: &[u8], range_end: &[u8]) -> Self {
        let end = match range_end {
            [] => Bound::Key([key, &[0]].concat()),
            [0] => Bound::Infinite,
            _ => Bound::Key(range_end.to_vec()),
        };
        Self { start: if key.is_empty() { Bound::Infinite } else { Bound::Key(key.to_vec()) }, end }
    }
}

/// Locates `start..end` relative to `other`. `Equal` means that they overlap.
fn locate(start: &Bound, end: &Bound, other: &Interval) -> Ordering {
    if *start < other.start && *end <= other.start {
        Ordering::Less
    } else if *start >= other.end {
        Ordering::Greater
    } else {
        Ordering::Equal
    }
}

type Tree = Option<Box<Node>>;

struct Node {
    interval: Interval,
    is_red: bool,
    children: [Tree; 2],
}

impl Node {
    fn max_end(&self) -> &Bound {
        self.children.iter().flatten().map(|child| child.max_end()).fold(&self.interval.end, Ord::max)
    }

    /// Rotates the child on `side` into this node's position.
    fn lift(&mut self, side: usize) {
        let Some(mut child) = self.children[side].take() else { return };
        self.children[side] = child.children[1 - side].take();
        std::mem::swap(self, &mut child);
        self.children[1 - side] = Some(child);
    }
}

fn is_red(tree: &Tree) -> bool {
    tree.as_ref().is_some_and(|node| node.is_red)
}

fn paint(tree: &mut Tree, is_red: bool) {
    tree.iter_mut().for_each(|node| node.is_red = is_red);
}

/// The textbook insertion. A node repairs a red child that has a red child.
fn insert(tree: &mut Tree, interval: Interval, rules: Rules) {
    let Some(node) = tree else {
        *tree = Some(Box::new(Node { interval, is_red: true, children: [None, None] }));
        return;
    };
    let is_left = interval.start < node.interval.start || rules.orders_intervals_by_end() && interval < node.interval;
    let side = usize::from(!is_left);
    insert(&mut node.children[side], interval, rules);
    let has_red_sibling = is_red(&node.children[1 - side]);
    let Some(child) = node.children[side].as_mut().filter(|child| child.is_red) else { return };
    let Some(red_side) = child.children.iter().position(is_red) else { return };
    if !has_red_sibling {
        if red_side != side {
            child.lift(red_side);
        }
        node.lift(side);
    }
    node.is_red = has_red_sibling;
    node.children.iter_mut().for_each(|child| paint(child, !has_red_sibling));
}

fn search<'a>(tree: &'a Tree, wanted: &Interval, found: &mut Vec<&'a Interval>) {
    let Some(node) = tree else { return };
    let location = locate(&wanted.start, &wanted.end, &node.interval);
    if location.is_gt() && locate(&node.interval.start, node.max_end(), wanted).is_ne() {
        return;
    }
    search(&node.children[0], wanted, found);
    found.extend(location.is_eq().then_some(&node.interval));
    if location.is_ge() {
        search(&node.children[1], wanted, found);
    }
}
