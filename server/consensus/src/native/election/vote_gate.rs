//! Delays votes after startup, so that the voter with the most up-to-date log can win. Pure logic without I/O.
//!
//! A member can't tell that its data directory was rolled back to an older copy. After a full cluster restart, it and a
//! lagging member could elect a leader without acknowledged writes that a third member still has. So a starting member
//! first queries the other voters for their last log positions. It withholds its vote from candidates with older logs,
//! itself included, until the most up-to-date voter has had time to win.
//!
//! At worst this delays an election. The wait is bounded, because that voter may be gone, and entries found only in its
//! log may never have been acknowledged.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_format::position::Position;

/// Tracks the other voters' last log positions after startup, to decide how long to withhold a vote.
#[derive(Debug)]
pub struct VoteGate {
    started: Instant,
    election: Duration,
    /// Voters that haven't reported their last log position yet.
    pending: BTreeSet<u64>,
    /// The highest last log position that another voter has reported.
    newest: Position,
}

impl VoteGate {
    /// `started` is this member's start time, and `others` are the IDs of the other voters.
    pub fn new(started: Instant, election: Duration, others: impl IntoIterator<Item = u64>) -> Self {
        Self { started, election, pending: others.into_iter().collect(), newest: Position::default() }
    }

    pub fn started(&self) -> Instant {
        self.started
    }

    /// Returns whether `voter` still has to be queried for its last log position.
    pub fn needs_report(&self, voter: u64, now: Instant) -> bool {
        self.pending.contains(&voter) && now.duration_since(self.started) < 2 * self.election
    }

    /// Records a voter's last log position. Returns whether this was its first report.
    pub fn record(&mut self, voter: u64, last: Position) -> bool {
        let is_new = self.pending.remove(&voter);
        if is_new {
            self.newest = self.newest.max(last);
        }
        is_new
    }

    /// Returns how much longer to withhold the vote from a candidate whose log ends at `last`.
    pub fn delay(&self, last: Position, now: Instant) -> Duration {
        let wait = if last < self.newest {
            // Wait twice as long: the voter with the newer log may have started up to an election timeout later than
            // this member.
            2 * self.election
        } else if self.pending.is_empty() {
            Duration::ZERO
        } else {
            self.election
        };
        wait.saturating_sub(now.duration_since(self.started))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member 4 is not a voter, so its log position is ignored.
    #[test]
    fn only_first_log_position_from_each_voter_counts() {
        let (started, second) = (Instant::now(), Duration::from_secs(1));
        let mut others = VoteGate::new(started, second, [2, 3]);
        assert!(!others.record(4, Position::new(9, 9)) && others.record(2, Position::new(1, 5)));
        assert!(!others.record(2, Position::new(9, 9)) && others.record(3, Position::new(1, 4)));
        assert_eq!(others.delay(Position::new(1, 5), started), Duration::ZERO);
        assert_eq!(others.delay(Position::new(1, 4), started), 2 * second);
    }

    #[test]
    fn sole_voter_has_no_startup_vote_delay() {
        let started = Instant::now();
        let alone = VoteGate::new(started, Duration::from_secs(1), []);
        assert_eq!(alone.delay(Position::default(), started), Duration::ZERO);
    }
}
