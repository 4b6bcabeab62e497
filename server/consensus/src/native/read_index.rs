//! Read index: confirms leadership with a quorum, for reads, lease renewals and membership changes.
//!
//! A response counts only if its request was sent after the confirmation began. An older one may arrive late, after
//! its sender has elected another leader. So confirmations are RPCs of their own, and openraft's acknowledgements never
//! count. This also saves a round trip, because openraft keeps only one heartbeat in flight per member.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use quorate_format::position::Position;
use quorate_machine::mark;
use quorate_proto::peer;
use tokio::sync::Semaphore;

use crate::adapter::Adapter;
use crate::engine::read;
use crate::error::Error;
use crate::local::Local;
use crate::membership::rules::is_quorum;
use crate::transport::wire;
use crate::types::{self, Vote};

/// Maximum number of leadership-confirming heartbeats in flight to one peer. The limit is reached only if that peer is
/// slow, because each member requests only one read index at a time.
const MAX_CONFIRMATIONS_IN_FLIGHT: usize = 16;

/// The nearest voters that complete a quorum are asked first, and the others only after this delay.
const HEDGE_DELAY: Duration = Duration::from_millis(1);

/// A member that requests a read index, with its vote at a time after its reads have arrived. If that is the leader's
/// vote, the request proves as much as a response to a heartbeat.
pub struct Requester {
    pub id: u64,
    pub vote: peer::Vote,
}

impl Requester {
    fn confirms(&self, leader: &Vote) -> bool {
        self.vote == wire::vote_to_wire(leader)
    }
}

/// Semaphores that limit the leadership confirmations in flight, by member ID.
#[derive(Default)]
struct ConfirmationLimiter(Mutex<HashMap<u64, Arc<Semaphore>>>);

impl ConfirmationLimiter {
    /// Returns the semaphore of each of `members`, and drops the unused semaphores of all other members.
    fn permits(&self, members: &BTreeSet<u64>) -> Vec<(u64, Arc<Semaphore>)> {
        let mut known = self.0.lock();
        known.retain(|id, permits| members.contains(id) || Arc::strong_count(permits) > 1);
        let new = || Arc::new(Semaphore::new(MAX_CONFIRMATIONS_IN_FLIGHT));
        members.iter().map(|id| (*id, known.entry(*id).or_insert_with(new).clone())).collect()
    }
}

pub struct ReadIndex {
    raft: Arc<Adapter>,
    local: Arc<Local>,
    confirmations: ConfirmationLimiter,
}

impl ReadIndex {
    pub fn new(raft: Arc<Adapter>, local: Arc<Local>) -> Self {
        Self { raft, local, confirmations: ConfirmationLimiter::default() }
    }

    /// Gets a read index from `leader`, which may be this member.
    pub async fn request(&self, leader: u64) -> Result<u64, Error> {
        if leader == self.local.identity.member_id {
            return Ok(self.confirm_leadership(None).await?.index);
        }
        let call = self.local.transport.read_index(leader, self.logged_vote());
        // The request may wait behind large proposals, and a retry would wait as long.
        match tokio::time::timeout(self.local.transport.timing().inactivity, call).await {
            Ok(Ok(index)) => Ok(index),
            Ok(Err(_)) | Err(_) => Err(Error::Timeout),
        }
    }

    /// Returns this leader's term, and a read index that covers every write acknowledged before this call. A
    /// `requester` counts towards the quorum. The index then covers the writes acknowledged before its reads arrived.
    pub async fn confirm_leadership(&self, requester: Option<Requester>) -> Result<Position, Error> {
        let applied = self.local.applied.borrow().index;
        // The position is the later of the commit index and this leader's first entry, which follows all that earlier
        // leaders have committed. Only the quorum below proves that there is no later leader.
        let (position, state) = tokio::join!(self.raft.unconfirmed_read_index(), self.raft.vote_and_membership());
        let (position, (vote, membership)) = (position?, state?);
        if Some(vote) != types::vote(position.term, self.local.identity.member_id, true) {
            mark!("raft: leader is deposed while it takes read index");
            return Err(Error::NotLeader);
        }
        debug_assert!(position.index >= applied, "a read index covers every acknowledged write: {position}, {applied}");
        let known = requester.filter(|member| member.confirms(&vote)).map(|member| member.id);
        let is_confirmed = self.complete_quorum(known, vote, membership.membership().get_joint_config()).await;
        if is_confirmed { Ok(position) } else { Err(Error::Timeout) }
    }

    /// Confirms that this member leads, and waits until it has applied an entry of its own term. All entries of former
    /// leaders are then committed. Fails on other members.
    pub async fn catch_up_as_leader(&self) -> Result<(), Error> {
        let term = self.local.status.borrow().term;
        let index = self.confirm_leadership(None).await?.index;
        match read::wait_applied(
            index,
            term,
            self.local.applied.clone(),
            self.local.status.clone(),
            self.local.is_stalled.subscribe(),
        )
        .await
        {
            Err(Error::LeaderFailed) => Err(Error::NotLeader),
            waited => waited,
        }
    }

    /// Returns whether `request` only asks this follower to confirm the leader that it follows. openraft needn't see it.
    pub fn is_confirmation(&self, request: &peer::AppendRequest) -> bool {
        *request == peer::AppendRequest { vote: Some(self.logged_vote()), ..Default::default() }
    }

    /// Returns the newest vote in the WAL. A vote gets there before any other member learns of it, so this member has
    /// helped to elect no later leader.
    fn logged_vote(&self) -> peer::Vote {
        let state = self.local.wal.state().unwrap_or_default();
        peer::Vote { term: state.term, node_id: Some(state.vote), committed: state.vote_committed }
    }

    /// Returns whether a quorum of `voters` accepts a heartbeat with this leader's `vote` within an election timeout.
    pub async fn is_followed_by_quorum(&self, vote: Vote, voters: &[BTreeSet<u64>]) -> bool {
        self.complete_quorum(None, vote, voters).await
    }

    /// Sends heartbeats until this leader, its `known` follower and those who accept them are a quorum.
    async fn complete_quorum(&self, known: Option<u64>, vote: Vote, voters: &[BTreeSet<u64>]) -> bool {
        let mut following = BTreeSet::from([self.local.identity.member_id]);
        following.extend(known);
        if is_quorum(&following, voters) {
            return true;
        }
        let others = voters.iter().flatten().copied().filter(|id| !following.contains(id)).collect();
        let mut others = self.confirmations.permits(&others);
        others.sort_by_cached_key(|(id, _)| {
            (!self.local.transport.is_responsive(*id), self.local.transport.round_trip(*id))
        });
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
        tokio::time::timeout(self.local.transport.timing().rpc, counted).await.unwrap_or(false)
    }

    async fn is_followed_by(&self, target: u64, vote: Vote, permits: Arc<Semaphore>) -> bool {
        let Ok(permit) = permits.acquire_owned().await else { return false };
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let transport = self.local.transport.clone();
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
    fn requester_confirms_only_leader_of_its_current_term() {
        let leader = types::vote(5, 1, true).unwrap();
        for (term, voted_for, expected) in [(5, 1, true), (6, 3, false), (6, 1, false), (4, 1, false), (5, 3, false)] {
            let vote = peer::Vote { term, node_id: Some(voted_for), committed: true };
            assert_eq!(Requester { id: 2, vote }.confirms(&leader), expected, "{vote:?}");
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
