//! The membership loop. The leader promotes pending voters that have caught up, and leaves any joint consensus that a
//! leader of an earlier release entered. Every member checks whether it has been removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_member::wakeups;
use tokio::sync::watch;

use super::reconfigure::{Change, Reconfigurator};
use super::removal::{self, PROBE_INTERVAL, RemovalDetector};
use crate::handle::{Core, Error};
use crate::request::quorum;
use crate::role::RoleWatch;
use crate::transport::probe;
use crate::types::{Membership, StoredMembership};

pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between repeats of the same warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Spawns the membership loop. `seed_urls` are the peers to probe until this member appears in a membership.
pub fn start(members: &Arc<Reconfigurator>, is_stalled: watch::Receiver<bool>, seed_urls: Vec<String>) {
    let mut removed = members.core.integrity.removed();
    let mut removal = RemovalDetector::new(members.core.transport.timing().rpc, Instant::now());
    let (mut role, mut status) = (RoleWatch::new(&members.core.raft), members.core.status.clone());
    let members = Arc::downgrade(members);
    tokio::spawn(async move {
        let mut has_had_leader = false;
        let mut other_cluster_logged = None;
        let mut unreachable_logged = None;
        let mut waiting_logged = None;
        let mut idle = Duration::ZERO;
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
            let Some(members) = members.upgrade() else { return };
            let core = &members.core;
            let has_leader = core.status.borrow().leader != 0;
            if has_leader && is_settled(core.membership().membership(), core.identity.member_id) {
                idle = removal.idle_for(core.removal_state());
            }
            let unreachable = core.check_own_removal(&mut removal, &seed_urls).await;
            if unreachable_logged.is_none_or(|at: Instant| at.elapsed() >= WARNING_INTERVAL)
                && core.log_unreachable(&unreachable)
            {
                unreachable_logged = Some(Instant::now());
            }
            has_had_leader |= core.status.borrow().leader != 0;
            if !has_had_leader && other_cluster_logged.is_none_or(|at: Instant| at.elapsed() >= WARNING_INTERVAL) {
                other_cluster_logged = core.log_cluster_id_mismatch().then(Instant::now);
            }
            if core.status.borrow().leader != core.identity.member_id {
                continue;
            }
            if waiting_logged.is_none_or(|at: Instant| at.elapsed() >= WARNING_INTERVAL) {
                waiting_logged = members.log_pending_voters().then(Instant::now);
            }
            // If the lock is held, a client's membership change is in progress, and completes any joint consensus
            // itself.
            let Ok(_guard) = members.reconfiguring.try_lock() else { continue };
            match members.complete_changes(&is_stalled).await {
                Ok(()) | Err(Error::NotLeader) => {}
                Err(Error::Stopped) => return,
                Err(error) => tracing::warn!(%error, "failed to complete a membership change; retrying"),
            }
        }
    });
}

impl Reconfigurator {
    /// Logs each voter that awaits promotion. Returns whether there are any.
    fn log_pending_voters(&self) -> bool {
        let waiting: Vec<u64> = pending_voters(self.core.membership().membership()).collect();
        for id in &waiting {
            let reason = if self.core.transport.is_responsive(*id) { "it is catching up" } else { "it is unreachable" };
            tracing::warn!(
                member_id = format!("{id:x}"),
                reason,
                "a member waits for its vote, and doesn't count for the quorum until then"
            );
        }
        !waiting.is_empty()
    }

    async fn complete_changes(&self, is_stalled: &watch::Receiver<bool>) -> Result<(), Error> {
        let membership = self.core.membership();
        if membership.membership().get_joint_config().len() > 1 {
            self.core.catch_up_as_leader(is_stalled.clone()).await?;
            return self.finish_joint_change().await;
        }
        let is_ready = |id| self.has_caught_up(id) && self.core.transport.is_responsive(id);
        match next_voter(membership.membership(), is_ready) {
            // The member may have exited or lost its data since it caught up. Promoting it would add an unavailable
            // voter.
            Some(id)
                if probe::has_acknowledged_entries(&self.core.transport, id).await
                    && self.keeps_quorum(&Change::Promote(id), &membership).await =>
            {
                tracing::info!(member_id = format!("{id:x}"), "promoting a member that has caught up to voter");
                self.propose_change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), &membership).await
            }
            _ => Ok(()),
        }
    }
}

impl Core {
    /// Warns if most peers report a cluster ID mismatch, so that no quorum is possible. Returns whether it logged.
    ///
    /// This isn't fatal: during an in-place restore, members of the old cluster still run at those addresses.
    fn log_cluster_id_mismatch(&self) -> bool {
        let own = self.identity.member_id;
        let others: Vec<u64> = self.membership().voter_ids().filter(|id| *id != own).collect();
        let Some(cluster_id) = self.transport.majority_foreign_cluster(&others) else { return false };
        tracing::warn!(
            "waiting for the other members: those at their addresses belong to cluster {cluster_id:x}, and this member \
             to cluster {:x}. If the whole cluster is being restored, this ends when the others are restored too. \
             Otherwise, this data directory belongs to another cluster, or this member first started with another \
             --initial-cluster or --initial-cluster-token",
            self.identity.cluster_id
        );
        true
    }

    /// Logs the unreachable members if there is no quorum without them. Returns whether it logged. A grace period
    /// covers members that start at the same time.
    fn log_unreachable(&self, unreachable: &[u64]) -> bool {
        let membership = self.membership();
        if has_quorum_without(unreachable, membership.membership())
            || self.status.borrow().leader != 0
            || self.last_leader_contact.lock().elapsed() < PROBE_INTERVAL
        {
            return false;
        }
        let addresses = unreachable.iter().map(|id| format!("{id:x} at {}", self.transport.urls(*id).join(", ")));
        let attributes = BTreeMap::from_iter(self.store.member_attributes());
        // A member publishes its name when it first joins a quorum.
        let names = unreachable.iter().map(|id| attributes.get(id).map_or("(never joined)", |known| &known.name));
        tracing::warn!(
            member_names = names.collect::<Vec<_>>().join("; "),
            members = addresses.collect::<Vec<_>>().join("; "),
            "there is no leader, because too many members are unreachable; check their processes, the network and the \
             peer certificates. If they can't come back, restart the member with the newest log with \
             --force-new-cluster: see docs/operate/recovery.md"
        );
        true
    }

    /// Checks whether this member has been removed. Returns the peers that were probed and didn't respond.
    async fn check_own_removal(&self, removal: &mut RemovalDetector, seed_urls: &[String]) -> Vec<u64> {
        match removal.decide(self.removal_state(), Instant::now()) {
            removal::RemovalAction::Exit => self.integrity.mark_removed(),
            removal::RemovalAction::Probe => {
                let (own, mut status) = (self.identity.member_id, self.status.clone());
                let is_known = status.borrow().members.iter().any(|member| member.id == own);
                let at_first_urls = probe::probe_urls(&self.transport, if is_known { &[] } else { seed_urls });
                return tokio::select! {
                    (unreachable, ()) = futures::future::join(probe::probe_members(&self.transport), at_first_urls) => unreachable,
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
        let own = self.identity.member_id;
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let has_own = |members: &StoredMembership| members.nodes().any(|(id, _)| *id == own);
        removal::RemovalState {
            is_removed: self.store.is_removed_member(own),
            is_being_removed: has_own(&metrics.committed_membership_config) && !has_own(&metrics.membership_config),
            is_leader: self.status.borrow().leader == own,
            since_contact: self.last_leader_contact.lock().elapsed(),
        }
    }
}

/// Returns whether the voters have a quorum without the `unreachable` members. During joint consensus, both sets of
/// voters need one.
fn has_quorum_without(unreachable: &[u64], members: &Membership) -> bool {
    let reachable = members.voter_ids().filter(|id| !unreachable.contains(id)).collect();
    quorum::is_quorum(&reachable, members.get_joint_config())
}

/// Returns whether there is no membership change to complete, and this member is neither joining nor being removed.
fn is_settled(members: &Membership, own_id: u64) -> bool {
    members.get_joint_config().len() == 1
        && pending_voters(members).next().is_none()
        && members.nodes().any(|(id, _)| *id == own_id)
}

/// Returns the pending voters: members that were added as voters, but remain Raft learners until they have caught up.
pub fn pending_voters(members: &Membership) -> impl Iterator<Item = u64> {
    let is_voter = |id: u64| members.voter_ids().any(|voter| voter == id);
    members.nodes().filter(move |(id, node)| node.wants_vote && !is_voter(**id)).map(|(id, _)| *id)
}

/// Returns the first member that was added as a voter, still awaits promotion, and satisfies `is_ready`.
pub fn next_voter(members: &Membership, is_ready: impl Fn(u64) -> bool) -> Option<u64> {
    pending_voters(members).find(|id| is_ready(*id))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
