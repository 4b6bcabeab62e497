//! Coalesces deletes into ranges, so that a large revision fits within `--max-txn-ops`.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::revision::DeleteRun;

/// Maximum number of ranges for one run of deletes. No server accepts a transaction with that many operations.
pub(super) const RANGES_MAX: usize = 20_000;

/// A delete request to the target, for one key or for a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Deletion {
    pub(super) key: Bytes,
    /// Empty if only `key` is deleted.
    pub(super) range_end: Bytes,
    pub(super) count: usize,
}

/// Merges consecutive single-key deletes into range deletes, so that they fit in one transaction.
///
/// It starts with one range over all the keys, and splits a range in half while the target has other keys in it.
/// Watchers see the same event order, because the keys are ascending and servers delete a range in ascending order.
#[derive(Debug)]
pub(super) struct Coalescer<'a> {
    /// Stack of key slices that remain to be coalesced.
    pending: Vec<&'a [Bytes]>,
    /// The deletes to merge, if there were too many to keep their keys in memory. Only the first key, the last key and
    /// the count are then known, so the range can't be split.
    keyless_run: Option<&'a DeleteRun>,
    /// Keys that the same transaction writes. Servers refuse to delete a key in a transaction that also writes it.
    written: &'a BTreeSet<Bytes>,
    ranges: Vec<Deletion>,
}

/// Why the keys can't be deleted in ranges.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CoalesceError {
    /// The target lacks some of the keys.
    Missing,
    /// The range includes keys that must not be deleted. It can't be split around them, because the list of deleted
    /// keys was discarded to save memory.
    KeysDropped,
    TooMany,
}

impl<'a> Coalescer<'a> {
    pub(super) fn new(run: &'a DeleteRun, written: &'a BTreeSet<Bytes>) -> Self {
        let keyless_run = run.has_dropped_keys().then_some(run);
        let pending = if keyless_run.is_some() { Vec::new() } else { vec![run.keys.as_slice()] };
        Self { pending, keyless_run, written, ranges: Vec::new() }
    }

    /// Returns the next range whose keys the caller must count in the target, or `None` when done.
    pub(super) fn next_range(&mut self) -> Option<Deletion> {
        if let Some(run) = self.keyless_run {
            return Some(range(&run.first, &run.last, run.count));
        }
        loop {
            match self.pending.last()? {
                [] => drop(self.pending.pop()),
                [key] => {
                    self.ranges.push(single(key));
                    self.pending.pop();
                }
                [first, .., last] if self.written.range::<Bytes, _>(first..=last).next().is_some() => self.bisect(),
                [first, .., last] => {
                    let count = self.pending.last().map_or(0, |keys| keys.len());
                    return Some(range(first, last, count));
                }
            }
        }
    }

    /// Accepts the target's key count for the range that `next_range` returned.
    pub(super) fn on_count(&mut self, candidate: Deletion, count: usize) -> Result<(), CoalesceError> {
        if count < candidate.count {
            return Err(CoalesceError::Missing);
        }
        if count > candidate.count && self.keyless_run.is_some() {
            return Err(CoalesceError::KeysDropped);
        }
        if count > candidate.count {
            self.bisect();
        } else {
            self.ranges.push(candidate);
            self.pending.pop();
            self.keyless_run = None;
        }
        if self.ranges.len() > RANGES_MAX { Err(CoalesceError::TooMany) } else { Ok(()) }
    }

    pub(super) fn into_ranges(self) -> Vec<Deletion> {
        self.ranges
    }

    fn bisect(&mut self) {
        if let Some(keys) = self.pending.pop() {
            let (low, high) = keys.split_at(keys.len() / 2);
            self.pending.extend([high, low]);
        }
    }
}

pub(super) fn single(key: &Bytes) -> Deletion {
    Deletion { key: key.clone(), range_end: Bytes::new(), count: 1 }
}

/// Returns the range from `first` to `last` inclusive. Its end is `last` with a zero byte appended, which is the next
/// possible key.
fn range(first: &Bytes, last: &Bytes, count: usize) -> Deletion {
    let range_end = [last, &b"\0"[..]].concat().into();
    Deletion { key: first.clone(), range_end, count }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(keys: &[&'static str]) -> DeleteRun {
        let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        DeleteRun { first: keys[0].clone(), last: keys[keys.len() - 1].clone(), count: keys.len(), keys }
    }

    /// Coalesces `run` against a cluster that holds the keys `target`.
    fn coalesce(
        run: &DeleteRun,
        target: &[&str],
        written: &[&'static str],
    ) -> Result<Vec<(String, usize)>, CoalesceError> {
        let written = written.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        let mut coalescer = Coalescer::new(run, &written);
        while let Some(candidate) = coalescer.next_range() {
            let is_in = |key: &&&str| candidate.key <= key.as_bytes() && candidate.range_end > key.as_bytes();
            let count = target.iter().filter(is_in).count();
            coalescer.on_count(candidate, count)?;
        }
        let name = |one: Deletion| (String::from_utf8(one.key.to_vec()).unwrap(), one.count);
        Ok(coalescer.into_ranges().into_iter().map(name).collect())
    }

    fn named(deletions: &[(&str, usize)]) -> Vec<(String, usize)> {
        deletions.iter().map(|(key, count)| ((*key).to_owned(), *count)).collect()
    }

    #[test]
    fn contiguous_deletes_coalesce_into_one_range() {
        let target = ["a", "b", "c", "d", "e"];
        assert_eq!(coalesce(&run(&["b", "c", "d"]), &target, &[]), Ok(named(&[("b", 3)])));
        assert_eq!(coalesce(&run(&["b"]), &target, &[]), Ok(named(&[("b", 1)])));
    }

    #[test]
    fn surviving_key_splits_delete_range() {
        let target = ["a", "b", "b1", "c", "d", "e"];
        assert_eq!(coalesce(&run(&["a", "b", "c", "d"]), &target, &[]), Ok(named(&[("a", 2), ("c", 2)])));
        let all = run(&["a", "b", "c", "d", "e"]);
        assert_eq!(coalesce(&all, &["a", "b", "c", "c1", "d", "e"], &[]), Ok(named(&[("a", 2), ("c", 1), ("d", 2)])));
    }

    #[test]
    fn key_put_in_same_txn_splits_delete_range() {
        let target = ["a", "b", "c", "d"];
        assert_eq!(coalesce(&run(&["a", "b", "c", "d"]), &target, &["b1"]), Ok(named(&[("a", 2), ("c", 2)])));
    }

    #[test]
    fn coalescing_fails_when_target_lacks_deleted_key() {
        assert_eq!(coalesce(&run(&["a", "b", "c"]), &["a", "c"], &[]), Err(CoalesceError::Missing));
    }

    #[test]
    fn delete_without_key_list_fails_if_range_has_other_keys() {
        let keyless_run = DeleteRun { keys: Vec::new(), ..run(&["a", "b", "c"]) };
        assert_eq!(coalesce(&keyless_run, &["a", "b", "c", "d"], &[]), Ok(named(&[("a", 3)])));
        assert_eq!(coalesce(&keyless_run, &["a", "b", "c", "bb"], &[]), Err(CoalesceError::KeysDropped));
    }
}
