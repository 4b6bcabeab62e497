//! Term lookup by Raft index.

use quorate_format::position::Position;

/// The term of every index in the Raft log, run-length encoded.
#[derive(Debug, Clone)]
pub(super) struct TermIndex {
    /// First position of each term's entries, in order. The first item may be the position directly before the first
    /// entry.
    runs: Vec<Position>,
    last_index: u64,
}

impl TermIndex {
    /// Creates an index that contains only `start`.
    pub(super) fn new(start: Position) -> Self {
        Self { runs: vec![start], last_index: start.index }
    }

    /// Creates an empty index for replay. The terms before `first_index` are unknown.
    pub(super) fn unknown_before(first_index: u64) -> Self {
        Self { runs: Vec::new(), last_index: first_index.saturating_sub(1) }
    }

    pub(super) fn push(&mut self, position: Position) {
        debug_assert_eq!(position.index, self.last_index + 1, "the log has no gaps");
        debug_assert!(self.runs.last().is_none_or(|run| run.term <= position.term), "terms never decrease");
        if self.runs.last().is_none_or(|run| run.term != position.term) {
            self.runs.push(position);
        }
        self.last_index = position.index;
    }

    pub(super) fn truncate_after(&mut self, index: u64) {
        while self.runs.last().is_some_and(|run| run.index > index) {
            self.runs.pop();
        }
        self.last_index = self.last_index.min(index);
    }

    /// Removes all positions before `start`.
    pub(super) fn start_at(&mut self, start: Position) {
        let keep_from = self.runs.partition_point(|run| run.index <= start.index);
        self.runs.drain(..keep_from);
        if self.runs.first().is_none_or(|run| run.term != start.term) {
            self.runs.insert(0, start);
        } else if let Some(run) = self.runs.first_mut() {
            *run = start;
        }
        self.last_index = self.last_index.max(start.index);
    }

    /// Returns `None` if the WAL doesn't have the index.
    pub(super) fn term_of(&self, index: u64) -> Option<u64> {
        if index > self.last_index {
            return None;
        }
        let after = self.runs.partition_point(|run| run.index <= index);
        self.runs.get(after.checked_sub(1)?).map(|run| run.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> Position {
        Position { term, index }
    }

    #[test]
    fn term_lookup_follows_append_truncate_and_purge() {
        let mut terms = TermIndex::new(at(0, 0));
        for position in [at(1, 1), at(1, 2), at(3, 3), at(3, 4), at(4, 5)] {
            terms.push(position);
        }
        assert_eq!(
            (0..7).map(|index| terms.term_of(index)).collect::<Vec<_>>(),
            [Some(0), Some(1), Some(1), Some(3), Some(3), Some(4), None]
        );
        terms.truncate_after(3);
        terms.push(at(5, 4));
        assert_eq!((2..6).map(|index| terms.term_of(index)).collect::<Vec<_>>(), [Some(1), Some(3), Some(5), None]);
        terms.start_at(at(3, 3));
        assert_eq!((2..6).map(|index| terms.term_of(index)).collect::<Vec<_>>(), [None, Some(3), Some(5), None]);
        terms.start_at(at(7, 10));
        assert_eq!(
            (4..12).map(|index| terms.term_of(index)).collect::<Vec<_>>(),
            [None, None, None, None, None, None, Some(7), None]
        );
    }
}
