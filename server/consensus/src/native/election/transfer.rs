//! Leadership transfer (etcd's MoveLeader): choosing a successor, on request, for its priority, or because the leader's
//! store or WAL has stalled.
//!
//! If the target is down or unreachable, the others elect a leader after an election timeout. If they can't, this member
//! campaigns again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use quorate_member::wakeups;
use tokio::sync::watch;

use super::preference::{Follower, LeaderState, Preference, Priorities};
use super::stall::{StallDetector, WalStallDetector};
use crate::adapter::Adapter;
use crate::engine::handle::Handle;
use crate::error::Error;
use crate::local::Local;
use crate::membership::rules::is_quorum;
use crate::transport::probe;
use crate::types::{self, LogId, Vote};

/// A possible target of a leadership transfer.
#[derive(Debug, Clone, Copy)]
pub struct Transferee {
    pub id: u64,
    pub is_voter: bool,
    pub is_responsive: bool,
    pub has_full_disk: bool,
    /// Whether the member was caught up and without faults at the last check. Checked only if there are priorities.
    pub is_healthy: bool,
    pub priority: u32,
    /// The last entry known to be replicated to the member (Raft's match index).
    pub matched: Option<LogId>,
}

/// Chooses a responsive voter. Prefers free disk space, then the highest priority among the healthy voters, then the
/// most up-to-date log.
pub fn choose_successor(transferees: impl IntoIterator<Item = Transferee>) -> Option<u64> {
    let eligible = transferees.into_iter().filter(|transferee| transferee.is_voter && transferee.is_responsive);
    let rank = |&Transferee { has_full_disk, is_healthy, priority, matched, .. }: &Transferee| {
        (!has_full_disk, is_healthy.then_some(priority), matched, priority)
    };
    eligible.max_by_key(rank).map(|transferee| transferee.id)
}

/// A leadership transfer that this member has started.
#[derive(Debug, Clone, Copy)]
pub struct LeaderTransfer {
    /// The leader's term and vote when the transfer started. The transfer is over once they change.
    pub vote: Vote,
    pub target: u64,
    pub started: Instant,
}

pub struct Transfers {
    raft: Arc<Adapter>,
    local: Arc<Local>,
    /// The first transfer of a term, so that the election loop can detect its failure.
    first: Mutex<Option<LeaderTransfer>>,
    preference: Mutex<Preference>,
    is_checkpointing: watch::Receiver<bool>,
}

impl Transfers {
    pub fn new(raft: Arc<Adapter>, local: Arc<Local>, is_checkpointing: watch::Receiver<bool>) -> Self {
        let preference = Preference::new(local.identity.member_id, local.transport.timing().rpc);
        Self { raft, local, first: Mutex::default(), preference: Mutex::new(preference), is_checkpointing }
    }

    /// Starts a transfer, and returns this leader's term.
    pub async fn start(&self, target: u64) -> Result<u64, Error> {
        // Check Raft's voter set, not the member list. A newly added voter is a Raft learner until it has caught up,
        // and can't win an election.
        if !self.raft.membership().voter_ids().any(|voter| voter == target) {
            return Err(Error::BadTransferee(target));
        }
        let (vote, _) = self.raft.own_vote().await?;
        if types::elected(&vote) != Some(self.local.identity.member_id) {
            return Err(Error::NotLeader);
        }
        self.raft.transfer_leader(target).await?;
        let started = Instant::now();
        self.current_preference().on_transfer(target, started);
        let mut first = self.first.lock();
        if first.is_none_or(|first| first.vote != vote) {
            *first = Some(LeaderTransfer { vote, target, started });
        }
        Ok(types::term(vote.leader_id.term))
    }

    /// Returns the transfer in progress, given this member's vote.
    pub fn pending(&self, vote: Vote) -> Option<LeaderTransfer> {
        self.first.lock().filter(|transfer| transfer.vote == vote)
    }

    pub fn successor(&self) -> Option<u64> {
        self.successor_among(|_| true)
    }

    /// Returns a voter that has applied more than this leader, if the leader's store has stalled.
    fn successor_after_stall(&self, detector: &mut StallDetector) -> Option<u64> {
        let applied = self.local.applied.borrow().index;
        let successor = self.successor_among(|id| self.local.heartbeats.applied(id) > Some(applied));
        // Every successor would stall on a checkpoint too, and the follower would never get its snapshot.
        let successor = successor.filter(|_| !*self.is_checkpointing.borrow());
        if detector.check(applied, successor.is_some()) { successor } else { None }
    }

    /// Returns a voter that has fsynced more than this leader, if commits wait for the leader's stalled WAL. While the
    /// followers alone are a quorum, a transfer would only cut off this member's clients.
    fn successor_after_wal_stall(&self, detector: &mut WalStallDetector) -> Option<u64> {
        let successor = self.successor()?;
        let matched = types::position_or_start(self.raft.matched()?.get(&successor)?.as_ref()).index;
        detector.check(self.local.wal.durable_index().max(self.raft.committed()), matched).then_some(successor)
    }

    /// Returns whether the member can win without this leader's vote, which needs an fsync.
    async fn has_quorum_without_leader(&self, member: u64) -> bool {
        let peers = probe::active_peers(&self.local.transport, member).await.unwrap_or_default();
        let voters = peers.into_iter().filter(|id| *id != self.local.identity.member_id).chain([member]).collect();
        is_quorum(&voters, self.raft.membership().membership().get_joint_config())
    }

    fn successor_among(&self, is_eligible: impl Fn(u64) -> bool) -> Option<u64> {
        let (matched, members, preference) = (self.raft.matched()?, self.raft.membership(), self.current_preference());
        let others = matched.into_iter().filter(|(id, _)| *id != self.local.identity.member_id && is_eligible(*id));
        choose_successor(others.map(|(id, matched)| Transferee {
            id,
            is_voter: members.voter_ids().any(|voter| voter == id),
            is_responsive: self.local.transport.is_responsive(id),
            has_full_disk: self.local.heartbeats.is_full(id),
            is_healthy: preference.is_healthy(id),
            priority: preference.priorities().of(id),
            matched,
        }))
    }

    pub fn priorities(&self) -> Priorities {
        let policy = self.local.store.policy();
        if !policy.has_leader_priorities() {
            return Priorities::default();
        }
        let members = self.local.store.member_attributes().into_iter();
        members.map(|(id, attributes)| (id, policy.leader_priority(&attributes.name))).collect()
    }

    /// Locks the preference, and gives it the current priorities.
    pub fn current_preference(&self) -> MutexGuard<'_, Preference> {
        let mut preference = self.preference.lock();
        preference.set_priorities(self.priorities());
        preference
    }

    fn preferred_leader(&self, handle: &Handle) -> Option<u64> {
        let mut preference = self.current_preference();
        if preference.priorities().are_default() || !handle.is_leader() {
            return None;
        }
        let leader =
            LeaderState { term: handle.term(), committed: self.raft.committed(), followers: self.followers()? };
        // A transfer would interrupt the membership change.
        let is_joint = self.raft.membership().membership().get_joint_config().len() > 1;
        preference.decide(&leader, Instant::now()).filter(|_| !is_joint)
    }

    /// Returns the other voters that respond to heartbeats, or `None` if this member doesn't lead.
    fn followers(&self) -> Option<Vec<Follower>> {
        let matched = self.raft.matched()?;
        let (members, alarms, heartbeats) = (self.raft.membership(), self.local.store.alarms(), &self.local.heartbeats);
        let follower = |(id, active_since): (u64, Instant)| {
            let matched = types::position_or_start(matched.get(&id)?.as_ref()).index;
            let has_alarm = alarms.iter().any(|alarm| alarm.member_id == id);
            let has_fault = has_alarm || heartbeats.is_full(id) || heartbeats.has_mismatch(id);
            Some(Follower { id, active_since, progress: matched.min(heartbeats.applied(id)?), has_fault })
        };
        let is_eligible = |id| members.voter_ids().any(|voter| voter == id) && self.local.transport.is_responsive(id);
        Some(
            self.local
                .transport
                .active_since()
                .into_iter()
                .filter(|(id, _)| is_eligible(*id))
                .filter_map(follower)
                .collect(),
        )
    }
}

/// Spawns the task that looks for a voter with a higher priority or a working disk, once per election timeout.
pub fn seek_better_leader(transfers: &Arc<Transfers>, handle: &Handle, election: Duration) {
    let (transfers, handle) = (Arc::downgrade(transfers), Arc::downgrade(&handle.0));
    tokio::spawn(async move {
        let (mut detector, mut wal_detector) = Default::default();
        loop {
            // Shares its wakeup with other timers, but always leaves the followers time to catch up.
            tokio::time::sleep(election / 2 + wakeups::next(election / 2)).await;
            let Some((transfers, handle)) = transfers.upgrade().zip(handle.upgrade().map(Handle)) else { return };
            if let Some(target) = transfers.successor_after_stall(&mut detector) {
                transfer_to(&handle, target, "a working store").await;
            } else if let Some(target) = transfers.successor_after_wal_stall(&mut wal_detector)
                && transfers.has_quorum_without_leader(target).await
            {
                transfer_to(&handle, target, "a working WAL").await;
            } else if let Some(target) = transfers.preferred_leader(&handle) {
                transfer_to(&handle, target, "a higher priority").await;
            }
        }
    });
}

async fn transfer_to(handle: &Handle, target: u64, advantage: &str) {
    // A failed transfer blocks requests for an election timeout. So make sure that the target hasn't hung or begun
    // to shut down since its last heartbeat.
    if !probe::has_acknowledged_entries(&handle.local().transport, target).await {
        return;
    }
    let to = format!("{target:x}");
    match handle.move_leader(target, handle.request_timeout()).await {
        Ok(()) => tracing::info!(to, "transferred leadership to a member with {advantage}"),
        Err(error) => {
            tracing::warn!(to, %error, "failed to transfer leadership to a member with {advantage}")
        }
    }
}
