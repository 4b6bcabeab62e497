//! Leadership transfer (leader transfer, etcd's MoveLeader): choosing a successor, and recovering if it doesn't win.

use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use quorate_format::position::Position;

use crate::handle::{Core, Error, Handle};
use crate::status::Status;
use crate::types::{self, LogId, TypeConfig, Vote};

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

impl LeaderTransfer {
    fn term(self) -> u64 {
        types::term(self.vote.leader_id.term)
    }

    /// Returns whether the target became leader, or `None` while the election is undecided.
    pub fn outcome(self, now: &Status) -> Option<bool> {
        let is_decided = now.leader == self.target || now.leader != 0 && now.term > self.term();
        is_decided.then_some(now.leader == self.target)
    }
}

impl Core {
    /// Creates a leadership transfer. Records the first one of each term, so that the election loop can detect its
    /// failure.
    async fn start_leader_transfer(&self, target: u64) -> Result<LeaderTransfer, Error> {
        let (vote, _) = self.own_vote().await?;
        if types::elected(&vote) != Some(self.identity.member_id) {
            return Err(Error::NotLeader);
        }
        let transfer = LeaderTransfer { vote, target, started: Instant::now() };
        self.current_preference().on_transfer(target, transfer.started);
        let mut first = self.leader_transfer.lock();
        if first.is_none_or(|first| first.vote != vote) {
            *first = Some(transfer);
        }
        Ok(transfer)
    }

    /// Steps down after a failed leadership transfer. Returns false if another member has started an election
    /// meanwhile.
    ///
    /// An openraft leader steps down only when it sees a higher term. So this member sends itself a vote request for
    /// the next term, in the name of the transfer's target. The target never sees the response: to win, it must still
    /// request the vote with an up-to-date log.
    pub async fn step_down(&self, transfer: LeaderTransfer) -> Result<bool, Error> {
        let (LeaderTransfer { vote, target, .. }, term) = (transfer, transfer.term());
        tracing::warn!(
            transferee_member_id = format!("{target:x}"),
            "leadership transfer failed; stepping down to campaign again"
        );
        let request = VoteRequest::<TypeConfig> {
            vote: types::vote(term + 1, target, false).unwrap_or(vote),
            last_log_id: types::log_id(Position::new(term, u64::MAX)),
            leadership_transfer_from: Some(vote),
        };
        Ok(self.raft.vote(request).await.map_err(|_| Error::Stopped)?.vote_granted)
    }
}

impl Handle {
    /// Returns the best target for a leadership transfer, if there is one.
    pub fn successor(&self) -> Option<u64> {
        if let Some(mixed) = self.mixed() {
            return mixed.successor();
        }
        let core = self.core().ok()?;
        let matched = core.raft.metrics().borrow_watched().replication.clone()?;
        let (members, preference) = (core.membership(), core.current_preference());
        let others = matched.into_iter().filter(|(id, _)| *id != self.0.identity.member_id);
        choose_successor(others.map(|(id, matched)| Transferee {
            id,
            is_voter: members.voter_ids().any(|voter| voter == id),
            is_responsive: self.0.transport.is_responsive(id),
            has_full_disk: self.0.health.heartbeats.is_full(id),
            is_healthy: preference.is_healthy(id),
            priority: preference.priorities().of(id),
            matched,
        }))
    }

    /// Transfers leadership to a voter, and waits up to `timeout` for it to become leader.
    ///
    /// Once a transfer starts, an openraft leader accepts no requests and sends no heartbeats. If the target is down or
    /// unreachable, the others elect a leader after an election timeout. If they can't, this member campaigns again.
    pub async fn move_leader(&self, target: u64, timeout: Duration) -> Result<(), Error> {
        let leader = self.leader();
        if leader != self.0.identity.member_id {
            return Err(Error::NotLeader);
        }
        if target == leader {
            return Ok(());
        }
        if let Some(mixed) = self.mixed() {
            return mixed.move_leader(self, target, timeout).await;
        }
        // Check Raft's voter set, not the member list. A newly added voter is a Raft learner until it has caught up,
        // and can't win an election.
        if !self.core()?.membership().voter_ids().any(|voter| voter == target) {
            return Err(Error::BadTransferee(target));
        }
        let mut changes = self.0.status.clone();
        let transfer = self.core()?.start_leader_transfer(target).await?;
        let (old, new) = (format!("{leader:x}"), format!("{target:x}"));
        tracing::info!(
            local_member_id = old,
            current_leader_member_id = old,
            transferee_member_id = new,
            "leadership transfer starting"
        );
        self.core()?.raft.trigger().transfer_leader(target).await.map_err(|_| Error::Stopped)?;
        let decided = changes.wait_for(|now| transfer.outcome(now).is_some());
        match tokio::time::timeout(timeout, decided).await {
            Ok(Ok(now)) if transfer.outcome(&now) == Some(true) => {
                tracing::info!(
                    local_member_id = old,
                    old_leader_member_id = old,
                    new_leader_member_id = new,
                    took = ?transfer.started.elapsed(),
                    "leadership transfer finished"
                );
                Ok(())
            }
            Ok(Ok(_)) | Err(_) => Err(Error::LeaderFailed),
            Ok(Err(_)) => Err(Error::Stopped),
        }
    }
}
