//! Finds the subscribers to a key. Single keys are stored in a hash map, and ranges in an interval tree.

mod intervals;

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use intervals::IntervalTree;

use super::{Event, Kind, Range};

#[derive(Debug, Clone)]
pub(super) struct Matcher<T> {
    keys: HashMap<Bytes, Subscribers<T>>,
    spans: IntervalTree<T>,
}

/// The events of one kind that match one range.
pub(super) struct Matches<'a, T> {
    pub(super) subscribers: &'a Subscribers<T>,
    pub(super) kind: Kind,
    /// The positions of the first and the last of these events.
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) count: usize,
}

impl<T> Default for Matcher<T> {
    fn default() -> Self {
        Self { keys: HashMap::new(), spans: IntervalTree::default() }
    }
}

impl<T: Copy + Eq + Hash> Matcher<T> {
    /// Adds a subscriber to a range. Returns true if exactly this range had no subscribers before.
    pub(super) fn insert(&mut self, range: &Range, subscriber: T) -> bool {
        match range {
            Range::Key(key) => match self.keys.get_mut(key) {
                Some(subscribers) => {
                    subscribers.insert(subscriber);
                    false
                }
                None => {
                    self.keys.insert(key.clone(), Subscribers::new(Set::One(subscriber)));
                    true
                }
            },
            Range::Span { start, end } => self.spans.insert(start, end.as_ref(), subscriber),
        }
    }

    /// Removes a subscriber from a range. Returns true if exactly this range has no subscribers left.
    pub(super) fn remove(&mut self, range: &Range, subscriber: T) -> bool {
        match range {
            Range::Key(key) => {
                let Some(subscribers) = self.keys.get_mut(key) else { return false };
                if !subscribers.remove(subscriber) || !subscribers.is_empty() {
                    return false;
                }
                self.keys.remove(key);
                true
            }
            Range::Span { start, end } => self.spans.remove(start, end.as_ref(), subscriber),
        }
    }

    /// Returns the subscribers to exactly this range.
    pub(super) fn get(&self, range: &Range) -> Option<&Subscribers<T>> {
        match range {
            Range::Key(key) => self.keys.get(key),
            Range::Span { start, end } => self.spans.get(start, end.as_ref()),
        }
    }

    pub(super) fn matches(&self, key: &[u8]) -> bool {
        let mut has_subscriber = false;
        self.visit_ranges(key, |_| has_subscriber = true);
        has_subscriber
    }

    /// Calls `visit` for each subscriber to `key`, once for every matching range of that subscriber.
    pub(super) fn visit(&self, key: &[u8], mut visit: impl FnMut(T)) {
        self.visit_ranges(key, |subscribers| subscribers.each(&mut visit));
    }

    /// Matches many events, each with an ascending position, at a cost that doesn't depend on the number of subscribers
    /// to a range. Returns the groups in the order of their first events, or `None` after `limit` matches.
    pub(super) fn group<'e>(
        &self,
        events: impl Iterator<Item = (i64, &'e Event)>,
        mut limit: usize,
    ) -> Option<Vec<Matches<'_, T>>> {
        let (mut groups, mut by_address) = (Vec::<Matches<'_, T>>::new(), HashMap::new());
        for (position, &Event { ref key, kind, .. }) in events {
            let mut found = 0;
            self.visit_ranges(key, |subscribers| {
                let index = *by_address.entry((std::ptr::from_ref(subscribers), kind)).or_insert_with(|| {
                    groups.push(Matches { subscribers, kind, first: position, last: position, count: 0 });
                    groups.len() - 1
                });
                groups[index].last = position;
                groups[index].count += 1;
                found += 1;
            });
            limit = limit.checked_sub(found)?;
        }
        Some(groups)
    }

    fn visit_ranges<'a>(&'a self, key: &[u8], mut visit: impl FnMut(&'a Subscribers<T>)) {
        self.keys.get(key).into_iter().for_each(&mut visit);
        self.spans.visit(key, &mut visit);
    }
}

/// The subscribers to one range.
#[derive(Debug)]
pub(super) struct Subscribers<T> {
    set: Set<T>,
    /// The hub records here the last revision that may have changed the range, while it holds matches that borrow this.
    changed: AtomicI64,
}

/// A single subscriber, which is the usual case, takes no extra memory.
#[derive(Debug, Clone)]
enum Set<T> {
    None,
    One(T),
    #[allow(clippy::box_collection, reason = "keeps the usual case small: there are two of these for every watcher")]
    Many(Box<HashSet<T>>),
}

impl<T: Clone> Clone for Subscribers<T> {
    fn clone(&self) -> Self {
        Self { set: self.set.clone(), changed: self.changed().into() }
    }
}

impl<T> Subscribers<T> {
    fn new(set: Set<T>) -> Self {
        Self { set, changed: AtomicI64::new(0) }
    }

    pub(super) fn changed(&self) -> i64 {
        self.changed.load(Ordering::Relaxed)
    }

    pub(super) fn record_change(&self, revision: i64) {
        self.changed.fetch_max(revision, Ordering::Relaxed);
    }
}

impl<T: Copy + Eq + Hash> Subscribers<T> {
    fn insert(&mut self, subscriber: T) {
        match &mut self.set {
            Set::None => self.set = Set::One(subscriber),
            Set::One(only) if *only == subscriber => {}
            Set::One(first) => self.set = Set::Many(Box::new(HashSet::from([*first, subscriber]))),
            Set::Many(many) => {
                many.insert(subscriber);
            }
        }
    }

    /// Removes a subscriber. Returns false if it wasn't in the set.
    fn remove(&mut self, subscriber: T) -> bool {
        match &mut self.set {
            Set::One(only) if *only == subscriber => {
                self.set = Set::None;
                true
            }
            Set::None | Set::One(_) => false,
            Set::Many(many) => many.remove(&subscriber),
        }
    }

    fn is_empty(&self) -> bool {
        match &self.set {
            Set::None => true,
            Set::One(_) => false,
            Set::Many(many) => many.is_empty(),
        }
    }

    pub(super) fn each(&self, visit: &mut impl FnMut(T)) {
        match &self.set {
            Set::None => {}
            Set::One(only) => visit(*only),
            Set::Many(many) => many.iter().copied().for_each(visit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_matches_each_subscriber_once_until_removed() {
        let mut matcher = Matcher::default();
        let range = Range::Key(Bytes::from_static(b"k"));
        assert!(matcher.insert(&range, 0));
        for subscriber in 1..100 {
            assert!(!matcher.insert(&range, subscriber));
        }
        let mut matched = Vec::new();
        matcher.visit(b"k", |subscriber| matched.push(subscriber));
        matched.sort_unstable();
        assert_eq!(matched, (0..100).collect::<Vec<_>>());
        for subscriber in 0..99 {
            assert!(!matcher.remove(&range, subscriber));
        }
        assert!(matcher.remove(&range, 99));
        matcher.visit(b"k", |_| unreachable!());
    }
}
