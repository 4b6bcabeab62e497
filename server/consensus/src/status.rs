//! This member's view of the leader, term and membership.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use openraft::metrics::RaftServerMetrics;
use quorate_member::identity::Identity;
use quorate_member::wakeups;
use tokio::sync::watch;

use super::election::check_quorum::CheckQuorum;
use super::membership::{convert, logging};
use super::role::RoleWatch;
use super::types::{self, TypeConfig};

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

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    pub peer_urls: Vec<String>,
    /// Whether the member was added as a learner. False for a voter that awaits automatic promotion.
    pub is_learner: bool,
}

impl Status {
    fn from_metrics(metrics: &RaftServerMetrics<TypeConfig>) -> Self {
        let members = convert::list(metrics.membership_config.membership());
        // Report a new leader only once `metrics.vote` names it too. The term comes from that vote, which is updated
        // later, after an fsync. Otherwise the status could pair the new leader with the old term.
        let matches_vote = |leader: &u64| types::elected(&metrics.vote) == Some(*leader);
        Self {
            leader: metrics.current_leader.filter(matches_vote).unwrap_or_default(),
            leader_since: None,
            term: types::term(metrics.vote.leader_id.term),
            is_learner: members.iter().any(|member| member.id == metrics.id && member.is_learner),
            members,
        }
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

/// Starts a task that updates the status from openraft's metrics, until Raft shuts down.
pub fn spawn_tracker(
    status: watch::Sender<Status>,
    own: Identity,
    mut role: RoleWatch,
    check_quorum: CheckQuorum,
    leader_changes: Arc<AtomicU64>,
) {
    let first = Status::from_metrics(role.current());
    update(&status, first, own, &leader_changes);
    tokio::spawn(async move {
        let mut idle = Duration::ZERO;
        loop {
            let pause = wakeups::after(idle, check_quorum.check_interval());
            let has_changed = match tokio::time::timeout(pause, role.changed()).await {
                Ok(Ok(())) => true,
                Ok(Err(_)) => return,
                // Recheck on timeout too: the leader may have become unresponsive, or responsive again.
                Err(_) => false,
            };
            let mut now = Status::from_metrics(role.current());
            let alive_for = check_quorum.alive_for(now.leader);
            if alive_for.is_none() {
                now.leader = 0;
            }
            // Recheck soon after a change, because openraft publishes the metrics of `check_quorum` separately.
            idle = alive_for.filter(|_| !has_changed).unwrap_or_default();
            update(&status, now, own, &leader_changes);
        }
    });
}

/// Replaces the status, and logs what has changed.
pub fn update(status: &watch::Sender<Status>, mut now: Status, own: Identity, leader_changes: &AtomicU64) {
    let mut before = None;
    status.send_if_modified(|known| {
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
    fn status_reports_leader_only_after_its_election_is_persisted() {
        for (voted_for, committed, expected) in [(5, true, 5), (5, false, 0), (4, true, 0)] {
            let metrics = RaftServerMetrics {
                id: 1,
                vote: types::vote(7, voted_for, committed).unwrap(),
                state: openraft::ServerState::Follower,
                current_leader: Some(5),
                last_leader_contact: None,
                membership_config: Arc::default(),
                committed_membership_config: Arc::default(),
            };
            let status = Status::from_metrics(&metrics);
            assert_eq!((status.leader, status.term), (expected, 7), "{}", metrics.vote);
        }
    }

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
