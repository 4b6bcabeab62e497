//! Confirms leadership with a quorum, for read index, lease renewals and membership changes.
//!
//! A response counts only if its request was sent after the confirmation began. An older one may arrive late, after
//! its sender has elected another leader. So confirmations are RPCs of their own, and openraft's acknowledgements never
//! count. This also saves a round trip, because openraft keeps only one heartbeat in flight per member.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use quorate_format::position::Position;
use quorate_proto::peer;
use tokio::sync::Semaphore;

use crate::handle::{Core, Error};
use crate::transport::wire;
use crate::types::{self, TypeConfig, Vote};

/// Maximum number of leadership-confirming heartbeats in flight to one peer. The limit is reached only if that peer is
/// slow, because each member requests only one read index at a time.
const MAX_CONFIRMATIONS_IN_FLIGHT: usize = 16;

/// The nearest voters that complete a quorum are asked first, and the others only after this delay.
const HEDGE_DELAY: Duration = Duration::from_millis(1);

/// A member that requests a read index, with its vote at a time after its reads have arrived. If that is the leader's
/// vote, the request proves as much as a response to a heartbeat.
pub struct Follower {
    pub id: u64,
    pub vote: peer::Vote,
}

impl Follower {
    fn confirms(&self, leader: &Vote) -> bool {
        self.vote == wire::vote_to_wire(leader)
    }
}

/// Semaphores that limit the leadership confirmations in flight, by member ID.
#[derive(Default)]
pub struct ConfirmationLimiter(Mutex<HashMap<u64, Arc<Semaphore>>>);

impl ConfirmationLimiter {
    /// Returns the semaphore of each of `members`, and drops the unused semaphores of all other members.
    fn permits(&self, members: &BTreeSet<u64>) -> Vec<(u64, Arc<Semaphore>)> {
        let mut known = self.0.lock();
        known.retain(|id, permits| members.contains(id) || Arc::strong_count(permits) > 1);
        let new = || Arc::new(Semaphore::new(MAX_CONFIRMATIONS_IN_FLIGHT));
        members.iter().map(|id| (*id, known.entry(*id).or_insert_with(new).clone())).collect()
    }
}

/// Returns whether `members` has more than half of each set of voters. During joint consensus, there are two sets.
pub fn is_quorum(members: &BTreeSet<u64>, voters: &[BTreeSet<u64>]) -> bool {
    voters.iter().all(|voters| 2 * voters.intersection(members).count() > voters.len())
}

impl Core {
    /// Returns the newest vote in the WAL. A vote gets there before any other member learns of it, so this member has
    /// helped to elect no later leader.
    pub(crate) fn logged_vote(&self) -> peer::Vote {
        let state = self.wal.state().unwrap_or_default();
        peer::Vote { term: state.term, node_id: Some(state.vote), committed: state.vote_committed }
    }

    /// Confirms leadership with a quorum. Returns the leader's term and a read index that covers every write
    /// acknowledged before this call.
    pub(crate) async fn confirm_leadership(&self) -> Result<Position, Error> {
        self.confirm_leadership_for(None).await
    }

    /// Like [`confirm_leadership`](Self::confirm_leadership), but counts `requester` towards the quorum. The read index
    /// then covers the writes acknowledged before that member's reads arrived.
    pub(crate) async fn confirm_leadership_for(&self, requester: Option<Follower>) -> Result<Position, Error> {
        let read_state =
            |state: &openraft::RaftState<TypeConfig>| (*state.vote_ref(), state.membership_state.effective().clone());
        let applied = self.applied.borrow().index;
        // openraft only provides the read index, and fails early if this leader has lost its quorum or is
        // transferring leadership. Linearizability doesn't depend on the lease: a quorum confirms the leadership below.
        let (position, state) =
            tokio::join!(self.read_position(ReadPolicy::LeaseRead), self.raft.with_raft_state(read_state));
        let position = match position {
            // The leader lease has expired, and only openraft's own heartbeats renew it. `ReadIndex` sends them.
            Err(Error::Timeout) => self.read_position(ReadPolicy::ReadIndex).await?,
            position => position?,
        };
        let (vote, membership) = state.map_err(|_| Error::Stopped)?;
        if Some(vote) != types::vote(position.term, self.identity.member_id, true) {
            return Err(Error::NotLeader);
        }
        debug_assert!(position.index >= applied, "a read index covers every acknowledged write: {position}, {applied}");
        let known = requester.filter(|member| member.confirms(&vote)).map(|member| member.id);
        let is_confirmed = self.complete_quorum(known, vote, membership.membership().get_joint_config()).await;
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

    /// Returns whether a quorum of `voters` accepts a heartbeat with this leader's `vote` within an election timeout.
    pub(crate) async fn is_followed_by_quorum(&self, vote: Vote, voters: &[BTreeSet<u64>]) -> bool {
        self.complete_quorum(None, vote, voters).await
    }

    /// Sends heartbeats until this leader, its `known` follower and those who accept them are a quorum.
    async fn complete_quorum(&self, known: Option<u64>, vote: Vote, voters: &[BTreeSet<u64>]) -> bool {
        let mut following = BTreeSet::from([self.identity.member_id]);
        following.extend(known);
        if is_quorum(&following, voters) {
            return true;
        }
        let others = voters.iter().flatten().copied().filter(|id| !following.contains(id)).collect();
        let mut others = self.confirmations.permits(&others);
        others.sort_by_cached_key(|(id, _)| (!self.transport.is_responsive(*id), self.transport.round_trip(*id)));
        let (mut asked, mut responses) = (following.clone(), FuturesUnordered::new());
        for (id, permits) in others {
            let is_spare = is_quorum(&asked, voters);
            asked.insert(id);
            responses.push(async move {
                if is_spare {
                    tokio::time::sleep(HEDGE_DELAY).await;
                }
                self.is_followed_by(id, vote, permits).await.then_some(id)
            });
        }
        let counted = async {
            while let Some(response) = responses.next().await {
                following.extend(response);
                if is_quorum(&following, voters) {
                    return true;
                }
            }
            false
        };
        tokio::time::timeout(self.transport.timing().rpc, counted).await.unwrap_or(false)
    }

    async fn is_followed_by(&self, target: u64, vote: Vote, permits: Arc<Semaphore>) -> bool {
        let Ok(permit) = permits.acquire_owned().await else { return false };
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let transport = self.transport.clone();
        // Spawned, so that reaching a quorum doesn't cancel the RPC: HTTP/2 servers close connections with many stream
        // resets.
        let call = tokio::spawn(async move {
            let _permit = permit;
            let call = transport.append_once(target, &[], wire::append_request(heartbeat));
            let response = tokio::time::timeout(transport.timing().rpc, call).await.ok()?.ok()?;
            wire::append_response(response, None, None).ok()
        });
        matches!(call.await, Ok(Some(Ok(_))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_quorum_needs_majority_of_each_voter_set() {
        let voters = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4])];
        for (members, expected) in
            [(vec![1, 2, 3, 4], true), (vec![1, 2, 4], true), (vec![1, 2, 5], false), (vec![1, 4, 5], false)]
        {
            assert_eq!(is_quorum(&members.iter().copied().collect(), &voters), expected, "{members:?}");
        }
    }

    #[test]
    fn requester_confirms_only_leader_of_its_current_term() {
        let leader = types::vote(5, 1, true).unwrap();
        for (term, voted_for, expected) in [(5, 1, true), (6, 3, false), (6, 1, false), (4, 1, false), (5, 3, false)] {
            let vote = peer::Vote { term, node_id: Some(voted_for), committed: true };
            assert_eq!(Follower { id: 2, vote }.confirms(&leader), expected, "{vote:?}");
        }
    }

    #[test]
    fn rpc_limiter_drops_removed_voter_unless_rpcs_are_in_flight() {
        let confirmations = ConfirmationLimiter::default();
        let in_use = confirmations.permits(&BTreeSet::from([1, 2])).remove(0);
        confirmations.permits(&BTreeSet::from([3]));
        assert_eq!(confirmations.0.lock().keys().copied().collect::<BTreeSet<_>>(), BTreeSet::from([in_use.0, 3]));
    }
}
