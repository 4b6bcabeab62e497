//! Coalesces deletes into ranges, so that a large revision fits within `--max-txn-ops`.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::revision::Run;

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

/// Coalesces a run of single-key deletes into range deletes, by bisecting until each range holds exactly the run's keys
/// in the target. The event order is preserved: a run's keys ascend, and servers delete a range in ascending order.
#[derive(Debug)]
pub(super) struct Fold<'a> {
    /// Stack of key slices that remain to be coalesced.
    waiting: Vec<&'a [Bytes]>,
    /// Set if the run's key list was dropped to save memory, leaving only its first key, last key and count.
    forgotten: Option<&'a Run>,
    /// Keys that the same transaction writes. Servers refuse to delete a key in a transaction that also writes it.
    written: &'a BTreeSet<Bytes>,
    found: Vec<Deletion>,
}

/// Why the keys can't be deleted in ranges.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unfolded {
    /// The target lacks some of the keys.
    Missing,
    /// The range includes keys that must stay, and can't be split because the run's key list was dropped.
    Forgotten,
    TooMany,
}

impl<'a> Fold<'a> {
    pub(super) fn new(run: &'a Run, written: &'a BTreeSet<Bytes>) -> Self {
        let forgotten = run.is_forgotten().then_some(run);
        let waiting = if forgotten.is_some() { Vec::new() } else { vec![run.keys.as_slice()] };
        Self { waiting, forgotten, written, found: Vec::new() }
    }

    /// Returns the next range whose keys the caller must count in the target, or `None` when done.
    pub(super) fn question(&mut self) -> Option<Deletion> {
        if let Some(run) = self.forgotten {
            return Some(range(&run.first, &run.last, run.count));
        }
        loop {
            match self.waiting.last()? {
                [] => drop(self.waiting.pop()),
                [key] => {
                    self.found.push(single(key));
                    self.waiting.pop();
                }
                [first, .., last] if self.written.range::<Bytes, _>(first..=last).next().is_some() => self.halve(),
                [first, .., last] => {
                    let count = self.waiting.last().map_or(0, |keys| keys.len());
                    return Some(range(first, last, count));
                }
            }
        }
    }

    /// Accepts the target's key count for the range that `question` returned.
    pub(super) fn answer(&mut self, asked: Deletion, count: usize) -> Result<(), Unfolded> {
        if count < asked.count {
            return Err(Unfolded::Missing);
        }
        if count > asked.count && self.forgotten.is_some() {
            return Err(Unfolded::Forgotten);
        }
        if count > asked.count {
            self.halve();
        } else {
            self.found.push(asked);
            self.waiting.pop();
            self.forgotten = None;
        }
        if self.found.len() > RANGES_MAX { Err(Unfolded::TooMany) } else { Ok(()) }
    }

    pub(super) fn found(self) -> Vec<Deletion> {
        self.found
    }

    fn halve(&mut self) {
        if let Some(keys) = self.waiting.pop() {
            let (low, high) = keys.split_at(keys.len() / 2);
            self.waiting.extend([high, low]);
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

    fn run(keys: &[&'static str]) -> Run {
        let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        Run { first: keys[0].clone(), last: keys[keys.len() - 1].clone(), count: keys.len(), keys }
    }

    /// Coalesces `run` against a cluster that holds the keys `target`.
    fn fold(run: &Run, target: &[&str], written: &[&'static str]) -> Result<Vec<(String, usize)>, Unfolded> {
        let written = written.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        let mut fold = Fold::new(run, &written);
        while let Some(asked) = fold.question() {
            let is_in = |key: &&&str| asked.key <= key.as_bytes() && asked.range_end > key.as_bytes();
            let count = target.iter().filter(is_in).count();
            fold.answer(asked, count)?;
        }
        let name = |one: Deletion| (String::from_utf8(one.key.to_vec()).unwrap(), one.count);
        Ok(fold.found().into_iter().map(name).collect())
    }

    fn named(deletions: &[(&str, usize)]) -> Vec<(String, usize)> {
        deletions.iter().map(|(key, count)| ((*key).to_owned(), *count)).collect()
    }

    #[test]
    fn contiguous_deletes_coalesce_into_one_range() {
        let target = ["a", "b", "c", "d", "e"];
        assert_eq!(fold(&run(&["b", "c", "d"]), &target, &[]), Ok(named(&[("b", 3)])));
        assert_eq!(fold(&run(&["b"]), &target, &[]), Ok(named(&[("b", 1)])));
    }

    #[test]
    fn surviving_key_splits_delete_range() {
        let target = ["a", "b", "b1", "c", "d", "e"];
        assert_eq!(fold(&run(&["a", "b", "c", "d"]), &target, &[]), Ok(named(&[("a", 2), ("c", 2)])));
        let all = run(&["a", "b", "c", "d", "e"]);
        assert_eq!(fold(&all, &["a", "b", "c", "c1", "d", "e"], &[]), Ok(named(&[("a", 2), ("c", 1), ("d", 2)])));
    }

    #[test]
    fn key_put_in_same_txn_splits_delete_range() {
        let target = ["a", "b", "c", "d"];
        assert_eq!(fold(&run(&["a", "b", "c", "d"]), &target, &["b1"]), Ok(named(&[("a", 2), ("c", 2)])));
    }

    #[test]
    fn coalescing_fails_when_target_lacks_deleted_key() {
        assert_eq!(fold(&run(&["a", "b", "c"]), &["a", "c"], &[]), Err(Unfolded::Missing));
    }

    #[test]
    fn deletes_without_key_list_must_cover_whole_range() {
        let forgotten = Run { keys: Vec::new(), ..run(&["a", "b", "c"]) };
        assert_eq!(fold(&forgotten, &["a", "b", "c", "d"], &[]), Ok(named(&[("a", 3)])));
        assert_eq!(fold(&forgotten, &["a", "b", "c", "bb"], &[]), Err(Unfolded::Forgotten));
    }
}
