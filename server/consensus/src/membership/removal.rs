//! Decides when a member asks the others whether they have removed it. Uses no clock or messages.
//!
//! The leader stops replicating to a removed member, so that member may never learn that its removal was committed. It may also have
//! been offline during its removal. A voter learns it when it requests votes, but a learner never does.

use std::time::{Duration, Instant};

/// Shortest time between two rounds of questions while no leader calls.
pub const ASK_AGAIN: Duration = Duration::from_secs(3);

/// A member's knowledge at one moment.
#[derive(Debug, Clone, Copy)]
pub struct View {
    /// Whether this member has applied its own removal.
    pub is_removed: bool,
    /// Whether this member's log has its removal, which isn't known to be committed.
    pub is_being_removed: bool,
    pub leads: bool,
    /// Time since a leader's last call.
    pub silence: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// End for good, because this member was removed.
    Leave,
    /// Ask the other members whether they have removed this one.
    Ask,
    Wait,
}

#[derive(Debug)]
pub struct Removal {
    /// Silence after which at least two of a leader's heartbeats are missing.
    patience: Duration,
    asked: Instant,
}

impl Removal {
    pub fn new(election: Duration, now: Instant) -> Self {
        Self { patience: election / 2, asked: now }
    }

    pub fn decide(&mut self, view: View, now: Instant) -> Action {
        if view.is_removed {
            return Action::Leave;
        }
        if view.is_being_removed {
            return Action::Ask;
        }
        let since_asked = now.duration_since(self.asked);
        let is_time = since_asked > view.silence || since_asked >= ASK_AGAIN;
        if view.leads || view.silence < self.patience || !is_time {
            return Action::Wait;
        }
        self.asked = now;
        Action::Ask
    }
}
