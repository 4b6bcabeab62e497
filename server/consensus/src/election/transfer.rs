//! Transfers the leadership to another member.

use std::time::{Duration, Instant};

use openraft::raft::VoteRequest;
use quorate_format::position::Position;

use crate::handle::{Core, Error, Handle};
use crate::status::Status;
use crate::types::{self, LogId, TypeConfig, Vote};

/// A member that may lead next.
#[derive(Debug, Clone, Copy)]
pub struct Heir {
    pub id: u64,
    pub is_voter: bool,
    pub answers: bool,
    pub has_full_disk: bool,
    /// The last entry that the member is known to have.
    pub matched: Option<LogId>,
}

/// Chooses the reachable voter whose log has the most entries. Chooses one with a full disk only if all disks are full.
pub fn choose_successor(heirs: impl IntoIterator<Item = Heir>) -> Option<u64> {
    let able = heirs.into_iter().filter(|heir| heir.is_voter && heir.answers);
    able.max_by_key(|heir| (!heir.has_full_disk, heir.matched)).map(|heir| heir.id)
}

/// A transfer that this leader has begun.
#[derive(Debug, Clone, Copy)]
pub struct Handover {
    /// The leader's vote. The transfer is over when the member has another one.
    pub vote: Vote,
    pub target: u64,
    pub begun: Instant,
}

impl Handover {
    fn term(self) -> u64 {
        types::term(self.vote.leader_id.term)
    }

    /// Returns whether the target leads. Returns `None` until an election has decided that.
    pub fn outcome(self, now: &Status) -> Option<bool> {
        let is_decided = now.leader == self.target || now.leader != 0 && now.term > self.term();
        is_decided.then_some(now.leader == self.target)
    }
}

impl Core {
    /// Returns a transfer that begins now. Records the first one of each term, so that `candidacy` notices if it fails.
    async fn begin_handover(&self, target: u64) -> Result<Handover, Error> {
        let (vote, _) = self.own_vote().await?;
        if types::elected(&vote) != Some(self.identity.member_id) {
            return Err(Error::NotLeader);
        }
        let handover = Handover { vote, target, begun: Instant::now() };
        let mut first = self.handover.lock();
        if first.is_none_or(|first| first.vote != vote) {
            *first = Some(handover);
        }
        Ok(handover)
    }

    /// Ends this member's term after a failed transfer. Returns false if another member has begun an election meanwhile.
    ///
    /// Only a newer term makes openraft's leader step down, so this member votes for the target in the next one. The response isn't sent: the
    /// target gets the vote only by asking for it, with a log that is long enough.
    pub async fn resign(&self, handover: Handover) -> Result<bool, Error> {
        let (Handover { vote, target, .. }, term) = (handover, handover.term());
        tracing::warn!(
            transferee_member_id = format!("{target:x}"),
            "no other member has taken over the leadership, so this one stands for election again"
        );
        let request = VoteRequest::<TypeConfig> {
            vote: types::vote(term + 1, target, false).unwrap_or(vote),
            last_log_id: types::log_id(Position::new(term, u64::MAX)),
            leadership_transfer: true,
        };
        Ok(self.raft.vote(request).await.map_err(|_| Error::Stopped)?.vote_granted)
    }
}

impl Handle {
    /// Transfers the leadership to a voter, and waits until it leads, for at most `limit`.
    ///
    /// From the beginning of a transfer, openraft's leader takes no requests and sends no heartbeats. So if the chosen member has ended or
    /// can't be reached, the others elect a leader after an election timeout. If they can't, this member stands again.
    pub async fn move_leader(&self, target: u64, limit: Duration) -> Result<(), Error> {
        let leader = self.leader();
        if leader != self.0.core.identity.member_id {
            return Err(Error::NotLeader);
        }
        if target == leader {
            return Ok(());
        }
        // A new voter that waits for its vote can't win an election.
        if !self.0.core.membership().voter_ids().any(|voter| voter == target) {
            return Err(Error::BadTransferee(target));
        }
        let mut changes = self.0.core.status.clone();
        let handover = self.0.core.begin_handover(target).await?;
        let (old, new) = (format!("{leader:x}"), format!("{target:x}"));
        tracing::info!(
            local_member_id = old,
            current_leader_member_id = old,
            transferee_member_id = new,
            "leadership transfer starting"
        );
        self.0.core.raft.trigger().transfer_leader(target).await.map_err(|_| Error::Stopped)?;
        let decided = changes.wait_for(|now| handover.outcome(now).is_some());
        match tokio::time::timeout(limit, decided).await {
            Ok(Ok(now)) if handover.outcome(&now) == Some(true) => {
                tracing::info!(
                    local_member_id = old,
                    old_leader_member_id = old,
                    new_leader_member_id = new,
                    took = ?handover.begun.elapsed(),
                    "leadership transfer finished"
                );
                Ok(())
            }
            Ok(Ok(_)) | Err(_) => Err(Error::LeaderFailed),
            Ok(Err(_)) => Err(Error::Stopped),
        }
    }
}
