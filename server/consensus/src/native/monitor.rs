//! The membership loop. The leader promotes pending voters that have caught up, and leaves any joint consensus that a
//! leader of an earlier release entered. Every member checks whether it has been removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_member::wakeups;
use quorate_telemetry::throttle::Throttle;

use super::reconfigure::{Reconfigurator, pending_voters};
use super::removal::{self, PROBE_INTERVAL, RemovalDetector};
use crate::adapter::Adapter;
use crate::error::Error;
use crate::local::Local;
use crate::membership::rules::is_quorum;
use crate::transport::probe;
use crate::types::{Membership, StoredMembership};

pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub struct Monitor {
    pub raft: Arc<Adapter>,
    pub local: Arc<Local>,
    pub members: Arc<Reconfigurator>,
    /// The peers to probe until this member appears in a membership.
    pub seed_urls: Vec<String>,
}

/// Spawns the membership loop.
pub fn start(monitor: &Arc<Monitor>) {
    let mut removed = monitor.local.integrity.removed();
    let mut removal = RemovalDetector::new(monitor.local.transport.timing().rpc, Instant::now());
    let (mut role, mut status) = (monitor.raft.watch_role(), monitor.local.status.clone());
    let (own_id, monitor) = (monitor.local.identity.member_id, Arc::downgrade(monitor));
    tokio::spawn(async move {
        let [unreachable_log, mismatch_log, pending_log] = <[Throttle; 3]>::default();
        let (mut has_had_leader, mut idle) = (false, Duration::ZERO);
        loop {
            let is_due = tokio::select! {
                () = tokio::time::sleep(wakeups::after(idle, CHECK_INTERVAL)) => true,
                _ = role.changed(), if !idle.is_zero() => false,
                _ = status.changed(), if !idle.is_zero() => false,
                _ = removed.wait_for(|removed| *removed) => return,
            };
            idle = Duration::ZERO;
            if !is_due {
                continue;
            }
            let Some(monitor) = monitor.upgrade() else { return };
            let leader = || status.borrow().leader;
            if leader() != 0 && is_settled(monitor.raft.membership().membership(), own_id) {
                idle = removal.idle_for(monitor.removal_state());
            }
            monitor.log_unreachable(&monitor.check_own_removal(&mut removal).await, &unreachable_log);
            has_had_leader |= leader() != 0;
            if !has_had_leader {
                monitor.log_cluster_id_mismatch(&mismatch_log);
            }
            if leader() != own_id {
                continue;
            }
            monitor.log_pending_voters(&pending_log);
            match monitor.members.complete_changes().await {
                Ok(()) | Err(Error::NotLeader) => {}
                Err(Error::Stopped) => return,
                Err(error) => tracing::warn!(%error, "failed to complete a membership change; retrying"),
            }
        }
    });
}

impl Monitor {
    /// Logs each voter that awaits promotion.
    fn log_pending_voters(&self, throttle: &Throttle) {
        let waiting: Vec<u64> = pending_voters(self.raft.membership().membership()).collect();
        if waiting.is_empty() || !throttle.allows() {
            return;
        }
        for id in &waiting {
            let reason =
                if self.local.transport.is_responsive(*id) { "it is catching up" } else { "it is unreachable" };
            tracing::warn!(
                member_id = format!("{id:x}"),
                reason,
                "a member waits for its vote, and doesn't count for the quorum until then"
            );
        }
    }

    /// Warns if most peers report a cluster ID mismatch, so that no quorum is possible.
    ///
    /// This isn't fatal: during an in-place restore, members of the old cluster still run at those addresses.
    fn log_cluster_id_mismatch(&self, throttle: &Throttle) {
        let own = self.local.identity.member_id;
        let others: Vec<u64> = self.raft.membership().voter_ids().filter(|id| *id != own).collect();
        let Some(cluster_id) = self.local.transport.majority_foreign_cluster(&others).filter(|_| throttle.allows())
        else {
            return;
        };
        crate::transport::activity_log::log_foreign_cluster(self.local.identity.cluster_id, cluster_id);
    }

    /// Logs the unreachable members if there is no quorum without them. A grace period covers members that start at
    /// the same time.
    fn log_unreachable(&self, unreachable: &[u64], throttle: &Throttle) {
        let membership = self.raft.membership();
        if has_quorum_without(unreachable, membership.membership())
            || self.local.status.borrow().leader != 0
            || self.local.last_leader_contact.lock().elapsed() < PROBE_INTERVAL
            || !throttle.allows()
        {
            return;
        }
        let addresses = unreachable.iter().map(|id| format!("{id:x} at {}", self.local.transport.urls(*id).join(", ")));
        let attributes = BTreeMap::from_iter(self.local.store.member_attributes());
        // A member publishes its name when it first joins a quorum.
        let names = unreachable.iter().map(|id| attributes.get(id).map_or("(never joined)", |known| &known.name));
        tracing::warn!(
            member_names = names.collect::<Vec<_>>().join("; "),
            members = addresses.collect::<Vec<_>>().join("; "),
            "there is no leader, because too many members are unreachable; check their processes, the network and the \
             peer certificates. If they can't come back, restart the member with the newest log with \
             --force-new-cluster: see docs/operate/recovery.md"
        );
    }

    /// Checks whether this member has been removed. Returns the peers that were probed and didn't respond.
    async fn check_own_removal(&self, removal: &mut RemovalDetector) -> Vec<u64> {
        match removal.decide(self.removal_state(), Instant::now()) {
            removal::RemovalAction::Exit => self.local.integrity.mark_removed(),
            removal::RemovalAction::Probe => {
                let (own, mut status) = (self.local.identity.member_id, self.local.status.clone());
                let is_known = status.borrow().members.iter().any(|member| member.id == own);
                let at_first_urls =
                    probe::probe_urls(&self.local.transport, if is_known { &[] } else { &self.seed_urls });
                let probes = futures::future::join(probe::probe_members(&self.local.transport), at_first_urls);
                return tokio::select! {
                    (unreachable, ()) = probes => unreachable,
                    // Stop probing if this member becomes leader. It may have to finish the previous leader's
                    // membership change, which is urgent: until then, every write needs a quorum of both the old and
                    // the new voters.
                    _ = status.wait_for(|status| status.leader == own) => Vec::new(),
                };
            }
            removal::RemovalAction::Wait => {}
        }
        Vec::new()
    }

    fn removal_state(&self) -> removal::RemovalState {
        let own = self.local.identity.member_id;
        let [newest, committed] = self.raft.memberships();
        let has_own = |members: &StoredMembership| members.nodes().any(|(id, _)| *id == own);
        removal::RemovalState {
            is_removed: self.local.store.is_removed_member(own),
            is_being_removed: has_own(&committed) && !has_own(&newest),
            is_leader: self.local.status.borrow().leader == own,
            since_contact: self.local.last_leader_contact.lock().elapsed(),
        }
    }
}

/// Returns whether the voters have a quorum without the `unreachable` members. During joint consensus, both sets of
/// voters need one.
fn has_quorum_without(unreachable: &[u64], members: &Membership) -> bool {
    let reachable = members.voter_ids().filter(|id| !unreachable.contains(id)).collect();
    is_quorum(&reachable, members.get_joint_config())
}

/// Returns whether there is no membership change to complete, and this member is neither joining nor being removed.
fn is_settled(members: &Membership, own_id: u64) -> bool {
    members.get_joint_config().len() == 1
        && pending_voters(members).next().is_none()
        && members.nodes().any(|(id, _)| *id == own_id)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::types::Peer;

    #[test]
    fn membership_is_not_settled_during_promotion_or_own_removal() {
        let members = |voters: &[&[u64]], wants_vote| {
            let nodes = [1, 2].map(|id| (id, Peer { wants_vote, ..Peer::default() }));
            let voters: Vec<BTreeSet<u64>> = voters.iter().map(|ids| ids.iter().copied().collect()).collect();
            Membership::new(voters, BTreeMap::from(nodes)).unwrap()
        };
        assert!(is_settled(&members(&[&[1, 2]], true), 1));
        assert!(is_settled(&members(&[&[1]], false), 2), "a learner waits for nothing");
        assert!(!is_settled(&members(&[&[1]], true), 1), "member 2 awaits promotion");
        assert!(!is_settled(&members(&[&[1], &[1, 2]], true), 1), "joint consensus");
        assert!(!is_settled(&members(&[&[1, 2]], true), 3), "member 3 is joining or being removed");
    }

    #[test]
    fn joint_quorum_is_lost_when_half_of_either_voter_set_is_down() {
        let nodes = [1, 2, 3, 4, 5].map(|id| (id, Peer::default()));
        let voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        let members = Membership::new(voters, BTreeMap::from(nodes)).unwrap();
        for (unreachable, expected) in [(vec![], true), (vec![3, 5], true), (vec![3, 4], false), (vec![2, 3], false)] {
            assert_eq!(has_quorum_without(&unreachable, &members), expected, "{unreachable:?}");
        }
    }
}
