//! The Raft log without its data, which stays in the WAL.

use std::collections::VecDeque;

use quorate_format::position::Position;
use quorate_wal::{ENTRY_OVERHEAD_BYTES, Entry, EntryKind};

/// Maximum size of the entries in one message, as in etcd. A larger entry is sent alone.
const BATCH_BYTES: usize = 1 << 20;

pub struct Log {
    /// The position before the first entry.
    start: Position,
    entries: VecDeque<Summary>,
    /// The unapplied membership changes, in log order.
    changes: Vec<(Position, EntryKind)>,
    applied: u64,
    commit: u64,
}

struct Summary {
    term: u64,
    bytes: usize,
}

impl Log {
    pub fn new(start: Position) -> Self {
        Self { start, entries: VecDeque::new(), changes: Vec::new(), applied: start.index, commit: start.index }
    }

    pub fn start(&self) -> Position {
        self.start
    }

    pub fn last(&self) -> Position {
        let term = self.entries.back().map_or(self.start.term, |entry| entry.term);
        Position::new(term, self.start.index + self.entries.len() as u64)
    }

    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn commit(&self) -> u64 {
        self.commit
    }

    pub fn term_of(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.start.index)? {
            0 => Some(self.start.term),
            count => self.entries.get(count as usize - 1).map(|entry| entry.term),
        }
    }

    pub fn contains(&self, position: Position) -> bool {
        self.term_of(position.index) == Some(position.term)
    }

    /// Returns the last index at which this log can match another one that contains `other`.
    pub fn last_possible_match(&self, other: Position) -> u64 {
        let older = self.entries.partition_point(|entry| entry.term <= other.term);
        other.index.min(self.start.index + older as u64)
    }

    /// Returns the last index and the size of a message with the entries after `index`.
    pub fn batch_after(&self, index: u64) -> (u64, usize) {
        let (mut last, mut bytes) = (index, 0);
        for entry in self.entries.range(self.count_through(index)..) {
            if last > index && bytes + entry.bytes > BATCH_BYTES {
                break;
            }
            (last, bytes) = (last + 1, bytes + entry.bytes);
        }
        (last, bytes)
    }

    /// Returns the index of the first unapplied membership change.
    pub fn pending_change(&self) -> Option<u64> {
        self.changes.first().map(|(position, _)| position.index)
    }

    pub fn finalize_entry(&self) -> Option<Position> {
        self.changes.iter().find(|(_, kind)| *kind == EntryKind::ConfChangeV2).map(|(position, _)| *position)
    }

    /// Returns the finalize entry once it is committed.
    pub fn finalized(&self) -> Option<Position> {
        self.finalize_entry().filter(|entry| entry.index <= self.commit)
    }

    /// Adds an entry, and drops all that had its index or a later one.
    pub fn push(&mut self, &Entry { kind, position, ref data }: &Entry) {
        debug_assert!(position.index > self.commit, "a committed entry is never replaced: {position}");
        self.entries.truncate(self.count_through(position.index - 1));
        debug_assert!(position.index == self.last().index + 1, "the log has no gaps: {position}");
        debug_assert!(position.term >= self.last().term, "terms never decrease along the log: {position}");
        self.entries.push_back(Summary { term: position.term, bytes: data.len() + ENTRY_OVERHEAD_BYTES });
        self.changes.truncate(self.changes.partition_point(|(change, _)| change.index < position.index));
        if kind != EntryKind::Normal {
            // A leader appends a change only after it has applied the previous one. The saved commit index may not
            // show that, and this member would then campaign two memberships behind its log.
            self.mark_committed(self.changes.last().map_or(0, |(previous, _)| previous.index));
            self.changes.push((position, kind));
        }
    }

    pub fn mark_committed(&mut self, index: u64) {
        self.commit = self.commit.max(index.min(self.last().index));
    }

    pub fn mark_applied(&mut self, index: u64) {
        self.mark_committed(index);
        self.applied = self.applied.max(index);
        self.changes.retain(|(change, _)| change.index > index);
    }

    pub fn purge(&mut self, index: u64) -> Option<Position> {
        let index = Some(index.min(self.applied)).filter(|index| *index > self.start.index)?;
        let start = Position::new(self.term_of(index)?, index);
        self.entries.drain(..self.count_through(index));
        self.start = start;
        Some(start)
    }

    fn count_through(&self, index: u64) -> usize {
        (index - self.start.index) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: EntryKind, term: u64, index: u64) -> Entry {
        Entry { kind, position: Position::new(term, index), data: "x".into() }
    }

    #[test]
    fn second_membership_change_commits_first() {
        let mut log = Log::new(Position::default());
        log.push(&entry(EntryKind::ConfChange, 1, 1));
        assert_eq!(log.commit(), 0);
        log.push(&entry(EntryKind::ConfChange, 1, 2));
        assert_eq!((log.commit(), log.pending_change()), (1, Some(1)));
    }

    #[test]
    fn replaced_finalize_entry_is_forgotten() {
        let mut log = Log::new(Position::new(1, 4));
        log.push(&entry(EntryKind::ConfChangeV2, 1, 5));
        assert_eq!((log.finalize_entry(), log.finalized()), (Some(Position::new(1, 5)), None));
        log.push(&entry(EntryKind::ConfChange, 2, 5));
        assert_eq!((log.finalize_entry(), log.commit()), (None, 4));
    }
}
