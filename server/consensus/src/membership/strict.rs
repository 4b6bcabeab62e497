//! `--strict-reconfig-check`: rejects membership changes that could cause quorum loss, by etcd's rules.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::types::StoredMembership;

/// How long a member must have been connected to count as healthy.
pub const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// The leader's view of cluster health. As in etcd, `voters` includes newly added voters that are still catching up.
#[derive(Debug, Default)]
pub struct ClusterHealth {
    pub voters: BTreeSet<u64>,
    /// Members that have started at least once.
    pub started: BTreeSet<u64>,
    /// Members connected for at least [`HEALTH_INTERVAL`], or all connected members after a leader change. Includes
    /// this member.
    pub healthy: BTreeSet<u64>,
    /// Members that are currently connected, including this one.
    pub connected: BTreeSet<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("re-configuration failed due to not enough started members")]
    NotEnoughStarted,
    #[error("unhealthy cluster")]
    Unhealthy,
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl ClusterHealth {
    /// Creates a view in which only the leader `own_id` is connected.
    pub fn new(own_id: u64, membership: &StoredMembership, started: BTreeSet<u64>) -> Self {
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let voters = membership.nodes().filter(|(id, node)| voters.contains(id) || node.wants_vote);
        Self {
            voters: voters.map(|(id, _)| *id).collect(),
            started,
            healthy: BTreeSet::from([own_id]),
            connected: BTreeSet::from([own_id]),
        }
    }

    /// Records a connected member. Under a new leader, it counts as healthy regardless of how long it has been
    /// connected.
    pub fn record_connected(&mut self, id: u64, connected_for: Duration, is_new_leader: bool) {
        self.connected.insert(id);
        if is_new_leader || connected_for >= HEALTH_INTERVAL {
            self.healthy.insert(id);
        }
    }

    fn started_voters(&self) -> usize {
        self.voters.intersection(&self.started).count()
    }

    /// Checks that enough members are healthy to add another one.
    pub fn check_healthy(&self) -> Result<(), Refusal> {
        let healthy = self.voters.intersection(&self.healthy).count();
        if self.voters.len() > 1 && healthy < quorum(self.voters.len() + 1) {
            return Err(Refusal::Unhealthy);
        }
        Ok(())
    }

    pub fn check_add_voter(&self) -> Result<(), Refusal> {
        let (voters, started) = (self.voters.len(), self.started_voters());
        // Exception for single-member clusters, which could otherwise never grow: a quorum of two needs the unstarted
        // member.
        if voters == 1 && started == 1 {
            return Ok(());
        }
        if started < quorum(voters + 1) {
            return Err(Refusal::NotEnoughStarted);
        }
        Ok(())
    }

    pub fn check_promote(&self, id: u64) -> Result<(), Refusal> {
        let started = self.started_voters() + usize::from(self.started.contains(&id));
        if started < quorum(self.voters.len() + 1) {
            return Err(Refusal::NotEnoughStarted);
        }
        Ok(())
    }

    pub fn check_remove_voter(&self, id: u64) -> Result<(), Refusal> {
        let remaining: BTreeSet<u64> = self.voters.iter().copied().filter(|voter| *voter != id).collect();
        if remaining.intersection(&self.started).count() < quorum(remaining.len()) {
            return Err(Refusal::NotEnoughStarted);
        }
        // Removing an offline member can't break the active quorum.
        if !self.connected.contains(&id) {
            return Ok(());
        }
        if remaining.intersection(&self.healthy).count() < quorum(remaining.len()) {
            return Err(Refusal::Unhealthy);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_only_started_member_is_rejected() {
        let own = BTreeSet::from([1]);
        let view = ClusterHealth {
            voters: BTreeSet::from([1, 2]),
            started: own.clone(),
            healthy: own.clone(),
            connected: own,
        };
        assert_eq!(view.check_remove_voter(1), Err(Refusal::NotEnoughStarted));
    }
}
