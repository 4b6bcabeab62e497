//! Decides when a member probes its peers to learn whether it was removed. Pure logic without clock or I/O.
//!
//! The leader stops replicating to a removed member, so that member may never learn that its removal was committed. It
//! may also have been offline during its removal. A voter learns it when it requests votes, but a learner never does.

use std::time::{Duration, Instant};

/// Minimum interval between probes while there is no leader contact.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// The member's state at one removal check.
#[derive(Debug, Clone, Copy)]
pub struct RemovalState {
    /// Whether this member has applied its own removal.
    pub is_removed: bool,
    /// Whether the Raft log has an entry that removes this member and isn't known to be committed.
    pub is_being_removed: bool,
    pub is_leader: bool,
    /// Time since the last RPC from a leader.
    pub since_contact: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalAction {
    /// Exit permanently, because this member was removed.
    Exit,
    /// Probe the peers to learn whether this member was removed.
    Probe,
    Wait,
}

#[derive(Debug)]
pub struct RemovalDetector {
    /// Time without leader contact before the first probe. Covers at least two missed heartbeats.
    contact_timeout: Duration,
    last_probe: Instant,
}

impl RemovalDetector {
    pub fn new(election: Duration, now: Instant) -> Self {
        Self { contact_timeout: election / 2, last_probe: now }
    }

    /// Returns how long no probe can become due, unless the leader or the membership changes.
    pub fn idle_for(&self, view: RemovalState) -> Duration {
        if view.is_leader { PROBE_INTERVAL } else { self.contact_timeout.saturating_sub(view.since_contact) }
    }

    pub fn decide(&mut self, view: RemovalState, now: Instant) -> RemovalAction {
        if view.is_removed {
            return RemovalAction::Exit;
        }
        if view.is_being_removed {
            return RemovalAction::Probe;
        }
        let since_probe = now.duration_since(self.last_probe);
        let is_due = since_probe > view.since_contact || since_probe >= PROBE_INTERVAL;
        if view.is_leader || view.since_contact < self.contact_timeout || !is_due {
            return RemovalAction::Wait;
        }
        self.last_probe = now;
        RemovalAction::Probe
    }
}
