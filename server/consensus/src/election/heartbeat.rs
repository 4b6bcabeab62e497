//! The leader's heartbeat timer.
//!
//! openraft uses one setting as both heartbeat interval and heartbeat timeout. A round trip may exceed
//! `--heartbeat-interval`, so that setting serves only as the timeout, and this timer replaces openraft's.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use quorate_member::wakeups;

use crate::handle::Core;
use crate::types::TypeConfig;

/// Starts a task that triggers a heartbeat after each `interval` while this member leads, until Raft shuts down.
pub fn start(core: &Arc<Core>, interval: Duration) {
    let (mut metrics, core) = (core.raft.server_metrics(), Arc::downgrade(core));
    tokio::spawn(async move {
        loop {
            while !sends_heartbeats(&metrics.borrow_and_update()) {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
            let Some(core) = core.upgrade() else { return };
            if core.raft.trigger().heartbeat().await.is_err() {
                return;
            }
            drop(core);
            tokio::time::sleep(wakeups::next(interval)).await;
        }
    });
}

fn sends_heartbeats(metrics: &RaftServerMetrics<TypeConfig>) -> bool {
    // Read leadership from `metrics.state`, so that a new leader sends heartbeats immediately. `metrics.vote` would
    // show it only after an fsync.
    metrics.state.is_leader() && metrics.membership_config.nodes().any(|(id, _)| *id != metrics.id)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::ServerState;

    use super::*;
    use crate::types::{self, Membership, Peer, StoredMembership};

    /// Returns the metrics of member 1, whose newest vote isn't synced yet.
    fn metrics(state: ServerState, voters: &[u64], learners: &[u64]) -> RaftServerMetrics<TypeConfig> {
        let nodes: BTreeMap<_, _> = voters.iter().chain(learners).map(|id| (*id, Peer::default())).collect();
        let members = Membership::new(vec![BTreeSet::from_iter(voters.iter().copied())], nodes).unwrap();
        let members = Arc::new(StoredMembership::new(None, members));
        RaftServerMetrics {
            id: 1,
            vote: types::vote(1, 2, true).unwrap(),
            state,
            current_leader: None,
            last_leader_contact: None,
            membership_config: members.clone(),
            committed_membership_config: members,
        }
    }

    #[test]
    fn only_leader_with_peers_sends_heartbeats() {
        assert!(sends_heartbeats(&metrics(ServerState::Leader, &[1, 2, 3], &[])));
        assert!(sends_heartbeats(&metrics(ServerState::Leader, &[1], &[2])), "learners get heartbeats too");
        assert!(sends_heartbeats(&metrics(ServerState::Leader, &[2], &[])), "it leads until its removal is committed");
        assert!(!sends_heartbeats(&metrics(ServerState::Leader, &[1], &[])));
        assert!(!sends_heartbeats(&metrics(ServerState::Follower, &[1, 2, 3], &[])));
    }
}
