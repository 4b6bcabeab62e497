//! The terms of the applied log entries. If two members have entries of different terms at the same index, their
//! histories differ: one of them lacks entries that the other knows to be committed.

use std::sync::Arc;

use bytes::Bytes;
use quorate_format::position::Position;

use crate::backend::{Family, View};
use crate::error::Error;
use crate::state::meta;

/// Maximum number of terms that are retained.
const MAX_RETAINED: usize = 4096;

/// Maps applied Raft indexes to terms, by storing the first entry of each term, oldest first. The history may start in
/// the middle of a term, so the first item is only the earliest known entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TermHistory(Arc<Vec<Position>>);

impl TermHistory {
    /// Loads the term history from the store. If it doesn't end with the term of the last applied entry, starts a new
    /// history at that entry. This happens after a downgrade, because older releases don't update the history.
    pub(crate) fn restore(view: &(impl View + ?Sized), applied: Position) -> Result<Self, Error> {
        let stored = view.get(Family::Meta, meta::TERMS.as_bytes())?.map(|row| Self::decode(&row)).transpose()?;
        let is_current = |terms: &Self| terms.0.last().is_some_and(|last| last.term == applied.term);
        let initial = || Self(Arc::new(if applied.index == 0 { Vec::new() } else { vec![applied] }));
        Ok(stored.filter(is_current).unwrap_or_else(initial))
    }

    /// Records an applied entry. Returns true if it is the first of its term.
    pub(crate) fn add(&mut self, entry: Position) -> bool {
        debug_assert!(self.0.last().is_none_or(|last| last.term <= entry.term), "terms never decrease");
        if self.0.last().is_some_and(|last| last.term == entry.term) {
            return false;
        }
        let firsts = Arc::make_mut(&mut self.0);
        if firsts.len() == MAX_RETAINED {
            firsts.remove(0);
        }
        firsts.push(entry);
        true
    }

    /// Returns the term of the entry at `index`. `None` if the entry predates the retained history.
    pub fn at(&self, index: u64) -> Option<u64> {
        let after = self.0.partition_point(|first| first.index <= index);
        Some(self.0[after.checked_sub(1)?].term)
    }

    pub(crate) fn encode(&self) -> Bytes {
        self.0.iter().flat_map(|first| [first.term, first.index]).flat_map(u64::to_be_bytes).collect()
    }

    fn decode(row: &[u8]) -> Result<Self, Error> {
        let (words, []) = row.as_chunks() else { return Err(meta::corrupt(meta::TERMS)) };
        let (pairs, []) = words.as_chunks() else { return Err(meta::corrupt(meta::TERMS)) };
        let first = |&[term, index]: &[[u8; 8]; 2]| Position::new(u64::from_be_bytes(term), u64::from_be_bytes(index));
        Ok(Self(Arc::new(pairs.iter().map(first).collect())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_returns_term_of_each_applied_index() {
        let mut terms = TermHistory::default();
        let starts_term =
            [(2, 5), (2, 6), (4, 7), (4, 9), (7, 10)].map(|(term, index)| terms.add(Position::new(term, index)));
        assert_eq!(starts_term, [true, false, true, false, true]);
        assert_eq!(
            [4, 5, 6, 7, 9, 10, 99].map(|index| terms.at(index)),
            [None, Some(2), Some(2), Some(4), Some(4), Some(7), Some(7)]
        );
        assert_eq!(TermHistory::decode(&terms.encode()).unwrap(), terms);
        assert!(TermHistory::decode(&[0; 24]).is_err());
    }

    #[test]
    fn oldest_term_is_evicted_at_capacity() {
        let mut terms = TermHistory::default();
        for term in 1..=MAX_RETAINED as u64 + 1 {
            terms.add(Position::new(term, term));
        }
        assert_eq!((terms.at(1), terms.at(2)), (None, Some(2)));
    }
}
