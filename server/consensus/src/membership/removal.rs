//! Decides when a member probes its peers to learn whether it was removed. Pure logic without clock or I/O.
//!
//! The leader stops replicating to a removed member, so that member may never learn that its removal was committed. It may also have
//! been offline during its removal. A voter learns it when it requests votes, but a learner never does.

use std::time::{Duration, Instant};

/// Minimum interval between probes while there is no leader contact.
pub const ASK_AGAIN: Duration = Duration::from_secs(3);

/// The member's state at one removal check.
#[derive(Debug, Clone, Copy)]
pub struct View {
    /// Whether this member has applied its own removal.
    pub is_removed: bool,
    /// Whether the Raft log has an entry that removes this member and isn't known to be committed.
    pub is_being_removed: bool,
    pub leads: bool,
    /// Time since the last RPC from a leader.
    pub silence: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Exit permanently, because this member was removed.
    Leave,
    /// Probe the peers to learn whether this member was removed.
    Ask,
    Wait,
}

#[derive(Debug)]
pub struct Removal {
    /// Time without leader contact before the first probe. Covers at least two missed heartbeats.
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
