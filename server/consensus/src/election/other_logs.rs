//! Decides how long a member that has just started waits before it lets a member lead, itself included. Uses no tasks or messages.
//!
//! A member can't notice that its data directory was replaced by an older copy. If all members restart, such a member and one that lags could elect
//! a leader without writes that were acknowledged, although a third member still has them. So a member that has just started first asks the other
//! voters where their logs end. Until the voter with the newest log has had time to win an election, members with older logs get no vote.
//!
//! This costs no healthy member its vote or its data: an election may only begin later. The wait has a limit, because the other voter may be gone,
//! and entries that exist only in its log may never have been acknowledged.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_format::position::Position;

/// What a member has learned since its start about the logs of the other voters.
#[derive(Debug)]
pub struct OtherLogs {
    begun: Instant,
    election: Duration,
    /// Voters that haven't said yet where their logs end.
    silent: BTreeSet<u64>,
    /// The last entry of the newest of the other logs.
    newest: Position,
}

impl OtherLogs {
    /// `begun` is the time when this member has started, and `others` are the voters without it.
    pub fn new(begun: Instant, election: Duration, others: impl IntoIterator<Item = u64>) -> Self {
        Self { begun, election, silent: others.into_iter().collect(), newest: Position::default() }
    }

    pub fn begun(&self) -> Instant {
        self.begun
    }

    /// Returns whether a voter has to be asked.
    pub fn lack(&self, voter: u64, now: Instant) -> bool {
        self.silent.contains(&voter) && now.duration_since(self.begun) < 2 * self.election
    }

    /// Records the last entry in the log of another voter. Returns whether it wasn't known.
    pub fn hear(&mut self, voter: u64, last: Position) -> bool {
        let is_new = self.silent.remove(&voter);
        if is_new {
            self.newest = self.newest.max(last);
        }
        is_new
    }

    /// Returns how much longer a member whose log ends at `last` gets no vote from this one.
    pub fn delay(&self, last: Position, now: Instant) -> Duration {
        let wait = if last < self.newest {
            // The voter with the newer log may have started an election timeout later than this one.
            2 * self.election
        } else if self.silent.is_empty() {
            Duration::ZERO
        } else {
            self.election
        };
        wait.saturating_sub(now.duration_since(self.begun))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A learner that asks for a vote says nothing about the voters.
    #[test]
    fn only_what_a_voter_says_first_counts() {
        let (begun, second) = (Instant::now(), Duration::from_secs(1));
        let mut others = OtherLogs::new(begun, second, [2, 3]);
        assert!(!others.hear(4, Position::new(9, 9)) && others.hear(2, Position::new(1, 5)));
        assert!(!others.hear(2, Position::new(9, 9)) && others.hear(3, Position::new(1, 4)));
        assert_eq!(others.delay(Position::new(1, 5), begun), Duration::ZERO);
        assert_eq!(others.delay(Position::new(1, 4), begun), 2 * second);
    }

    #[test]
    fn the_only_voter_waits_for_no_other() {
        let begun = Instant::now();
        let alone = OtherLogs::new(begun, Duration::from_secs(1), []);
        assert_eq!(alone.delay(Position::default(), begun), Duration::ZERO);
    }
}
