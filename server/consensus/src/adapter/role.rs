//! Watches this member's role, vote and membership.

use std::time::Duration;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::{RecvError, WatchReceiver};
use openraft::metrics::RaftServerMetrics;
use openraft::{Instant as _, Raft, RaftMetrics};

use crate::membership::convert;
use crate::status::Status;
use crate::storage::state_machine::StateMachine;
use crate::types::{self, TypeConfig};

type Metrics = RaftServerMetrics<TypeConfig>;

/// openraft's server metrics without the time of the last leader contact, which changes with every append.
pub struct RoleWatch {
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    seen: Metrics,
    progress: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
}

impl RoleWatch {
    pub(super) fn new(raft: &Raft<TypeConfig, StateMachine>) -> Self {
        let metrics = raft.server_metrics();
        let seen = without_contact(&metrics.borrow_watched());
        Self { metrics, seen, progress: raft.metrics() }
    }

    /// Returns the newest status, and marks it as seen. Its leader may be unresponsive.
    pub fn status(&mut self) -> Status {
        self.update();
        to_status(&self.seen)
    }

    /// Returns the age of the last heartbeat or append that a quorum has acknowledged to this leader.
    pub fn since_quorum_contact(&self) -> Option<Duration> {
        let progress = self.progress.borrow_watched();
        if progress.membership_config.voter_ids().count() == 1 {
            return Some(Duration::ZERO);
        }
        progress.last_quorum_acked.map(|acked| acked.into_inner().elapsed())
    }

    /// Waits for metrics that differ from the last ones seen. Fails once Raft has stopped. Cancel safe.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            self.metrics.changed().await?;
            if self.update() {
                return Ok(());
            }
        }
    }

    /// Returns whether the metrics have changed.
    fn update(&mut self) -> bool {
        let now = without_contact(&self.metrics.borrow_and_update());
        std::mem::replace(&mut self.seen, now) != self.seen
    }
}

fn without_contact(metrics: &Metrics) -> Metrics {
    Metrics { last_leader_contact: None, ..metrics.clone() }
}

fn to_status(metrics: &Metrics) -> Status {
    let members = convert::list(metrics.membership_config.membership());
    // Report a new leader only once `metrics.vote` names it too. The term comes from that vote, which is updated
    // later, after an fsync. Otherwise the status could pair the new leader with the old term.
    let matches_vote = |leader: &u64| types::elected(&metrics.vote) == Some(*leader);
    Status {
        leader: metrics.current_leader.filter(matches_vote).unwrap_or_default(),
        leader_since: None,
        term: types::term(metrics.vote.leader_id.term),
        is_learner: members.iter().any(|member| member.id == metrics.id && member.is_learner),
        members,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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
            let status = to_status(&metrics);
            assert_eq!((status.leader, status.term), (expected, 7), "{}", metrics.vote);
        }
    }
}
