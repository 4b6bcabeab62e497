//! Detects lost Raft log entries by comparing a member's log with its earlier acknowledgements.
//!
//! Within a term, a leader never truncates entries that a follower has acknowledged to it. And a member persists a term
//! before it becomes leader in that term. So a member whose log or term is older than its peers remember has lost data:
//! its data directory was rolled back to an older copy, or its disk lost fsynced writes.

use std::collections::HashMap;

use parking_lot::Mutex;
use quorate_format::position::Position;

/// Evidence of what a member must have on disk: it acknowledged entry `index` to the leader of `term`. If `index` is 0,
/// the evidence is instead that the member itself was leader in `term`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Acknowledged {
    pub term: u64,
    pub index: u64,
}

impl Acknowledged {
    pub fn record(&mut self, term: u64, index: u64) {
        if term > self.term {
            *self = Self { term, index };
        } else if term == self.term {
            self.index = self.index.max(index);
        }
    }

    pub fn to_header(self) -> String {
        Position::new(self.term, self.index).to_string()
    }

    pub fn from_header(text: &str) -> Option<Self> {
        let Position { term, index } = text.parse().ok()?;
        Some(Self { term, index })
    }

    /// Checks a member's current `term` and `last` log index against what it acknowledged earlier. Returns an error
    /// message if they have gone backwards, which means that the member has lost data.
    pub fn describe_loss(self, term: u64, last: u64) -> Option<String> {
        let Self { term: remembered, index } = self;
        if term < remembered && index == 0 {
            Some(format!("this member has led term {remembered}, but its data directory has only term {term}"))
        } else if term < remembered {
            Some(format!(
                "this member's data directory has only term {term}, but it has acknowledged entry {index} in term \
                 {remembered}"
            ))
        } else if term == remembered && last < index {
            Some(format!("the log of this member ends at entry {last}, but it has acknowledged entry {index}"))
        } else {
            None
        }
    }
}

/// The last entry that each peer has acknowledged to this member, through an append or a snapshot.
#[derive(Debug, Default)]
pub struct Acknowledgements(Mutex<HashMap<u64, Acknowledged>>);

impl Acknowledgements {
    pub fn record(&self, member: u64, term: u64, index: u64) {
        self.0.lock().entry(member).or_default().record(term, index);
    }

    pub fn get(&self, member: u64) -> Acknowledged {
        self.0.lock().get(&member).copied().unwrap_or_default()
    }
}

/// The highest term in which each peer is known to have been leader.
#[derive(Debug, Default)]
pub struct LeaderTerms(Mutex<HashMap<u64, u64>>);

impl LeaderTerms {
    pub fn record(&self, leader: u64, term: u64) {
        let mut led = self.0.lock();
        let newest = led.entry(leader).or_default();
        *newest = term.max(*newest);
    }

    pub fn newest(&self, member: u64) -> Option<Acknowledged> {
        self.0.lock().get(&member).map(|term| Acknowledged { term: *term, index: 0 })
    }

    /// Detects a candidate that has lost its Raft hard state. A former leader always campaigns for a higher term than
    /// the last one it led. If the requested `term` isn't higher, returns the term that it led, as evidence.
    pub fn forgotten_by(&self, candidate: u64, term: u64) -> Option<Acknowledged> {
        self.newest(candidate).filter(|led| term <= led.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledged_keeps_highest_index_of_highest_term() {
        let mut acknowledged = Acknowledged::default();
        acknowledged.record(4, 10);
        acknowledged.record(4, 8);
        acknowledged.record(3, 50);
        assert_eq!(acknowledged, Acknowledged { term: 4, index: 10 });
        assert_eq!(Acknowledged::from_header(&acknowledged.to_header()), Some(acknowledged));
    }
}
