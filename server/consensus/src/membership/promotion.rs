//! The membership loop. The leader promotes pending voters that have caught up, and leaves any joint consensus that a
//! previous leader entered. Every member checks whether it has been removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_member::wakeups;
use tokio::sync::watch;

use super::reconfigure::{Change, Members};
use super::removal::{self, ASK_AGAIN, Removal};
use crate::handle::{Core, Error};
use crate::request::quorum;
use crate::transport::inquiry;
use crate::types::{Membership, StoredMembership};

pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between repeats of the same warning.
const LOG_AGAIN: Duration = Duration::from_secs(30);

/// Spawns the membership loop. `first_urls` are the peers to probe until this member appears in a membership.
pub fn start(members: &Arc<Members>, is_stuck: watch::Receiver<bool>, first_urls: Vec<String>) {
    let mut removed = members.core.integrity.removed();
    let mut removal = Removal::new(members.core.transport.timing().call, Instant::now());
    let members = Arc::downgrade(members);
    tokio::spawn(async move {
        let mut has_had_leader = false;
        let mut other_cluster_logged = None;
        let mut silent_logged = None;
        let mut waiting_logged = None;
        loop {
            tokio::select! {
                () = tokio::time::sleep(wakeups::next(CHECK_INTERVAL)) => {}
                _ = removed.wait_for(|removed| *removed) => return,
            }
            let Some(members) = members.upgrade() else { return };
            let core = &members.core;
            let silent = core.notice_own_removal(&mut removal, &first_urls).await;
            if silent_logged.is_none_or(|at: Instant| at.elapsed() >= LOG_AGAIN) && core.log_silent(&silent) {
                silent_logged = Some(Instant::now());
            }
            has_had_leader |= core.status.borrow().leader != 0;
            if !has_had_leader && other_cluster_logged.is_none_or(|at: Instant| at.elapsed() >= LOG_AGAIN) {
                other_cluster_logged = core.log_other_cluster().then(Instant::now);
            }
            if core.status.borrow().leader != core.identity.member_id {
                continue;
            }
            if waiting_logged.is_none_or(|at: Instant| at.elapsed() >= LOG_AGAIN) {
                waiting_logged = members.log_waiting_voters().then(Instant::now);
            }
            // If the lock is held, a client's membership change is in progress, and completes any joint consensus
            // itself.
            let Ok(_one_at_a_time) = members.reconfiguring.try_lock() else { continue };
            match members.complete_changes(&is_stuck).await {
                Ok(()) | Err(Error::NotLeader) => {}
                Err(Error::Stopped) => return,
                Err(error) => tracing::warn!(%error, "failed to complete a membership change; retrying"),
            }
        }
    });
}

impl Members {
    /// Logs each voter that awaits promotion. Returns whether there are any.
    fn log_waiting_voters(&self) -> bool {
        let waiting: Vec<u64> = waiting_voters(self.core.membership().membership()).collect();
        for id in &waiting {
            let reason = if self.core.transport.answers(*id) { "it is catching up" } else { "it is unreachable" };
            tracing::warn!(
                member_id = format!("{id:x}"),
                reason,
                "a member waits for its vote, and doesn't count for the quorum until then"
            );
        }
        !waiting.is_empty()
    }

    async fn complete_changes(&self, is_stuck: &watch::Receiver<bool>) -> Result<(), Error> {
        let membership = self.core.membership();
        if membership.membership().get_joint_config().len() > 1 {
            self.core.catch_up_as_leader(is_stuck.clone()).await?;
            return self.finish_joint_change().await;
        }
        let is_ready = |id| self.has_caught_up(id) && self.core.transport.answers(id);
        match next_voter(membership.membership(), is_ready) {
            // The member may have exited or lost its data since it caught up. Promoting it would add an unavailable
            // voter.
            Some(id)
                if inquiry::has_kept_entries(&self.core.transport, id).await
                    && self.keeps_quorum(&Change::Promote(id), &membership).await =>
            {
                tracing::info!(member_id = format!("{id:x}"), "promoting a member that has caught up to voter");
                self.write(ChangeMembers::AddVoterIds(BTreeSet::from([id])), &membership).await
            }
            _ => Ok(()),
        }
    }
}

impl Core {
    /// Warns if most peers report a cluster ID mismatch, so that no quorum is possible. Returns whether it logged.
    ///
    /// This isn't fatal: during an in-place restore, members of the old cluster still run at those addresses.
    fn log_other_cluster(&self) -> bool {
        let own = self.identity.member_id;
        let others: Vec<u64> = self.membership().voter_ids().filter(|id| *id != own).collect();
        let Some(cluster_id) = self.transport.cluster_of_most(&others) else { return false };
        tracing::warn!(
            "waiting for the other members: those at their addresses belong to cluster {cluster_id:x}, and this member to cluster {:x}. \
             If the whole cluster is being restored, this ends when the others are restored too. Otherwise, this data directory belongs to another cluster, or this member first started with another --initial-cluster or --initial-cluster-token",
            self.identity.cluster_id
        );
        true
    }

    /// Logs the unreachable members if there is no quorum without them. Returns whether it logged. A grace period
    /// covers members that start at the same time.
    fn log_silent(&self, silent: &[u64]) -> bool {
        let membership = self.membership();
        if has_quorum_without(silent, membership.membership())
            || self.status.borrow().leader != 0
            || self.heard.lock().elapsed() < ASK_AGAIN
        {
            return false;
        }
        let named = silent.iter().map(|id| format!("{id:x} at {}", self.transport.urls(*id).join(", ")));
        tracing::warn!(
            members = named.collect::<Vec<_>>().join("; "),
            "there is no leader, because too many members are unreachable; if they can't come back, restart the member with the newest log with \
             --force-new-cluster: see docs/recovery.md"
        );
        true
    }

    /// Checks whether this member has been removed. Returns the peers that were probed and didn't respond.
    async fn notice_own_removal(&self, removal: &mut Removal, first_urls: &[String]) -> Vec<u64> {
        match removal.decide(self.removal_view(), Instant::now()) {
            removal::Action::Leave => self.integrity.note_removal(),
            removal::Action::Ask => {
                let (own, mut status) = (self.identity.member_id, self.status.clone());
                let is_known = status.borrow().members.iter().any(|member| member.id == own);
                let at_first_urls = inquiry::ask_at(&self.transport, if is_known { &[] } else { first_urls });
                return tokio::select! {
                    (silent, ()) = futures::future::join(inquiry::ask_members(&self.transport), at_first_urls) => silent,
                    // Stop probing once elected. Leaving an inherited joint consensus is urgent, because it needs a
                    // quorum in both voter sets.
                    _ = status.wait_for(|status| status.leader == own) => Vec::new(),
                };
            }
            removal::Action::Wait => {}
        }
        Vec::new()
    }

    fn removal_view(&self) -> removal::View {
        let own = self.identity.member_id;
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let has_own = |members: &StoredMembership| members.nodes().any(|(id, _)| *id == own);
        removal::View {
            is_removed: self.store.is_removed_member(own),
            is_being_removed: has_own(&metrics.committed_membership_config) && !has_own(&metrics.membership_config),
            leads: self.status.borrow().leader == own,
            silence: self.heard.lock().elapsed(),
        }
    }
}

/// Returns whether the voters have a quorum without the `silent` members. During joint consensus, both sets of voters need one.
fn has_quorum_without(silent: &[u64], members: &Membership) -> bool {
    let answering = members.voter_ids().filter(|id| !silent.contains(id)).collect();
    quorum::is_quorum(&answering, members.get_joint_config())
}

/// Returns the pending voters: members that were added as voters and haven't been promoted yet.
pub fn waiting_voters(members: &Membership) -> impl Iterator<Item = u64> {
    let is_voter = |id: u64| members.voter_ids().any(|voter| voter == id);
    members.nodes().filter(move |(id, node)| node.wants_vote && !is_voter(**id)).map(|(id, _)| *id)
}

/// Returns a pending voter that is ready for promotion. Pending voters that never started don't block it.
pub fn next_voter(members: &Membership, is_ready: impl Fn(u64) -> bool) -> Option<u64> {
    waiting_voters(members).find(|id| is_ready(*id))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::types::Peer;

    #[test]
    fn joint_quorum_is_lost_when_half_of_either_voter_set_is_down() {
        let nodes = [1, 2, 3, 4, 5].map(|id| (id, Peer::default()));
        let voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        let members = Membership::new(voters, BTreeMap::from(nodes)).unwrap();
        for (silent, expected) in [(vec![], true), (vec![3, 5], true), (vec![3, 4], false), (vec![2, 3], false)] {
            assert_eq!(has_quorum_without(&silent, &members), expected, "{silent:?}");
        }
    }
}
