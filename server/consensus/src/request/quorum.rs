//! Asks the voters whether they still follow this leader. Linearizable reads, lease renewals and membership changes depend on the response.
//!
//! openraft has one heartbeat in flight for each member. A question that waited for it would take two round trips instead of one, so
//! questions are calls of their own.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use quorate_format::position::Position;
use tokio::sync::Semaphore;

use crate::handle::{Core, Error};
use crate::transport::{Traffic, wire};
use crate::types::{self, TypeConfig, Vote};

/// Most questions in flight to one member. Each member asks the leader for one read index at a time, so only a slow member reaches this.
const QUESTIONS_IN_FLIGHT: usize = 16;

/// Permits for questions, by member id.
#[derive(Default)]
pub struct Questions(Mutex<HashMap<u64, Arc<Semaphore>>>);

impl Questions {
    /// Returns the permits of each of these members, and forgets those of other members that have no question in flight.
    fn permits(&self, members: &BTreeSet<u64>) -> Vec<(u64, Arc<Semaphore>)> {
        let mut known = self.0.lock();
        known.retain(|id, permits| members.contains(id) || Arc::strong_count(permits) > 1);
        let new = || Arc::new(Semaphore::new(QUESTIONS_IN_FLIGHT));
        members.iter().map(|id| (*id, known.entry(*id).or_insert_with(new).clone())).collect()
    }
}

/// Returns whether `members` has more than half of each set of voters. During a joint change, there are two sets.
pub fn is_quorum(members: &BTreeSet<u64>, voters: &[BTreeSet<u64>]) -> bool {
    voters.iter().all(|voters| 2 * voters.intersection(members).count() > voters.len())
}

impl Core {
    /// Confirms with a quorum that this member leads. Returns a position that covers every write that was acknowledged before this call. It
    /// has the term in which this member leads.
    pub(crate) async fn confirm_leadership(&self) -> Result<Position, Error> {
        let look =
            |state: &openraft::RaftState<TypeConfig>| (*state.vote_ref(), state.membership_state.effective().clone());
        let applied = self.applied.borrow().index;
        // The lease proves nothing here. It keeps a leader silent that has lost its quorum or transfers its leadership.
        let (position, state) =
            tokio::join!(self.read_position(ReadPolicy::LeaseRead), self.raft.with_raft_state(look));
        let position = match position {
            // Only the responses to openraft's own heartbeats renew the lease.
            Err(Error::Timeout) => return self.read_position(ReadPolicy::ReadIndex).await,
            position => position?,
        };
        let (vote, membership) = state.map_err(|_| Error::Stopped)?;
        if Some(vote) != types::vote(position.term, self.identity.member_id, true) {
            return Err(Error::NotLeader);
        }
        debug_assert!(position.index >= applied, "a read index covers every acknowledged write: {position}, {applied}");
        let is_confirmed = self.is_followed_by_quorum(vote, membership.membership().get_joint_config()).await;
        if is_confirmed { Ok(position) } else { Err(Error::Timeout) }
    }

    async fn read_position(&self, policy: ReadPolicy) -> Result<Position, Error> {
        match self.raft.get_read_linearizer(policy).await {
            Ok(linearizer) => Ok(types::position(linearizer.read_log_id().log_id())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(Error::NotLeader),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(Error::Timeout),
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
        }
    }

    /// Returns whether a quorum of `voters` confirms, within an election timeout, that it has `vote`. That is this leader's own vote.
    pub(crate) async fn is_followed_by_quorum(&self, vote: Vote, voters: &[BTreeSet<u64>]) -> bool {
        let mut following = BTreeSet::from([self.identity.member_id]);
        if is_quorum(&following, voters) {
            return true;
        }
        let others = voters.iter().flatten().copied().filter(|id| *id != self.identity.member_id).collect();
        let ask = |(id, permits)| async move { self.is_followed_by(id, vote, permits).await.then_some(id) };
        let mut answers: FuturesUnordered<_> = self.questions.permits(&others).into_iter().map(ask).collect();
        let counted = async {
            while let Some(answer) = answers.next().await {
                following.extend(answer);
                if is_quorum(&following, voters) {
                    return true;
                }
            }
            false
        };
        tokio::time::timeout(self.transport.timing().call, counted).await.unwrap_or(false)
    }

    async fn is_followed_by(&self, target: u64, vote: Vote, permits: Arc<Semaphore>) -> bool {
        let Ok(permit) = permits.acquire_owned().await else { return false };
        let Ok(mut client) = self.transport.client(target, Traffic::Heartbeat) else { return false };
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let request = self.transport.request(target, wire::append_request(heartbeat));
        let limit = self.transport.timing().call;
        // The call continues when the others have been a quorum: HTTP/2 servers close a connection with many cancelled calls.
        let call = tokio::spawn(async move {
            let _permit = permit;
            let response = tokio::time::timeout(limit, client.append_once(request)).await.ok()?.ok()?;
            wire::append_response(response.into_inner()).ok()
        });
        matches!(call.await, Ok(Some(AppendEntriesResponse::Success)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_has_more_than_half_of_each_set_of_voters() {
        let voters = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        for (members, expected) in
            [(vec![1, 2, 3, 4], true), (vec![1, 2, 4], true), (vec![1, 2, 5], false), (vec![1, 4, 5], false)]
        {
            assert_eq!(is_quorum(&members.iter().copied().collect(), &voters), expected, "{members:?}");
        }
    }

    #[test]
    fn the_permits_of_a_former_voter_are_kept_only_while_they_are_in_use() {
        let questions = Questions::default();
        let in_use = questions.permits(&BTreeSet::from([1, 2])).remove(0);
        questions.permits(&BTreeSet::from([3]));
        assert_eq!(questions.0.lock().keys().copied().collect::<BTreeSet<_>>(), BTreeSet::from([in_use.0, 3]));
    }
}
