//! This member's view of the leader, term and membership.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use quorate_member::identity::Identity;
use tokio::sync::watch;

use crate::membership::{Member, logging};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    /// The leader's member ID, or 0 if it is unknown or unresponsive.
    pub leader: u64,
    /// Time when this member saw the last change of `leader`.
    pub leader_since: Option<Instant>,
    pub term: u64,
    /// Whether this member is a learner.
    pub is_learner: bool,
    /// Ordered by ID.
    pub members: Vec<Member>,
}

impl Status {
    /// Returns whether a leadership transfer that began in `term` has succeeded, or `None` while that is undecided.
    pub(crate) fn transfer_outcome(&self, term: u64, target: u64) -> Option<bool> {
        let is_decided = self.leader == target || self.leader != 0 && self.term > term;
        is_decided.then_some(self.leader == target)
    }
}

/// Logs a leader change with etcd's messages, because users search for them.
fn log_leader(own: u64, before: u64, now: &Status) {
    let (leader, term) = (now.leader, now.term);
    if leader == own {
        tracing::info!("{own:x} became leader at term {term}");
    }
    match (before, leader) {
        (_, 0) => tracing::info!("raft.node: {own:x} lost leader {before:x} at term {term}"),
        (0, _) => tracing::info!("raft.node: {own:x} elected leader {leader:x} at term {term}"),
        _ => tracing::info!("raft.node: {own:x} changed leader from {before:x} to {leader:x} at term {term}"),
    }
}

/// Replaces the status, and logs what has changed.
pub fn update(status: &watch::Sender<Status>, mut now: Status, own: Identity, leader_changes: &AtomicU64) {
    let mut before = None;
    status.send_if_modified(|known| {
        debug_assert!(now.term >= known.term, "the term never decreases: {known:?}, then {now:?}");
        now.leader_since = if known.leader == now.leader { known.leader_since } else { Some(Instant::now()) };
        if known.leader != now.leader && now.leader != 0 {
            leader_changes.fetch_add(1, Ordering::Relaxed);
        }
        let is_changed = *known != now;
        if is_changed {
            before = Some(std::mem::replace(known, now.clone()));
        }
        is_changed
    });
    // Log outside the lock: every request reads the status, and must not block on log output.
    let Some(before) = before else { return };
    if before.leader != now.leader {
        log_leader(own.member_id, before.leader, &now);
    }
    match before == Status::default() {
        true => logging::log_recovered(own, &now.members),
        false => logging::log_changes(own, &before.members, &now.members),
    }
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture;

    use super::*;

    #[test]
    fn status_lock_is_not_held_while_logging() {
        let status = watch::Sender::new(Status::default());
        let receiver = status.subscribe();
        let member = Member { id: 1, peer_urls: Vec::new(), is_learner: false };
        let now = Status { leader: 1, term: 2, members: vec![member], ..Status::default() };
        let (own, leader_changes) = (Identity { cluster_id: 1, member_id: 1 }, AtomicU64::new(0));
        let read = move || assert_eq!(receiver.borrow().leader, 1);
        // Three lines: "became leader", "elected leader" and "added member".
        assert_eq!(capture::on_each_line(read, || update(&status, now, own, &leader_changes)), 3);
        assert_eq!(leader_changes.into_inner(), 1);
    }
}
