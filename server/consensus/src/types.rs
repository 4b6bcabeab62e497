//! The types for openraft, and the conversion between its numbering and etcd's.
//!
//! openraft counts log indexes and terms from 0, etcd from 1. So openraft gives the first entry, which is the initial
//! membership, index 0 and term 0. On disk and on the wire it has index 1 and term 1. Other modules never see
//! openraft's numbers.

use std::fmt;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch, leader_id_std};
use openraft::raft::responder::Responder;
use openraft::vote::RaftLeaderId;
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{OptionalSend, RaftTypeConfig};
use quorate_format::position::Position;
use quorate_store::apply;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// Type parameters of openraft. With the standard leader ID, a term has only one leader, so that the term is monotonic,
/// as in etcd.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = Reply;
    type NodeId = u64;
    type Node = Peer;
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Peer>;
    type Payload = openraft::EntryPayload<Proposal, Membership>;
    type Entry = openraft::Entry<CommittedLeaderId<u64>, Self::Payload>;
    type AsyncRuntime = openraft::TokioRuntime;
    type Responder<T>
        = WriteResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
pub type Membership = openraft::Membership<u64, Peer>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;

/// The data of a normal entry: an encoded `etcdserverpb.InternalRaftRequest` or policy update. The log, the network and
/// the store share its bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(pub Bytes);

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} B)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry, for the member that proposed it. `None` for blank and membership entries.
#[derive(Debug)]
pub struct Reply(pub Option<apply::Outcome>);

/// Tells a write's proposer its result, or `None` as soon as it is committed if `ends_at_commit` is set.
pub struct WriteResponder<T> {
    sender: Option<oneshot::Sender<Option<T>>>,
    ends_at_commit: bool,
    /// Held until the commit, even if the proposer stops waiting.
    memory: Option<OwnedSemaphorePermit>,
}

impl<T> WriteResponder<T> {
    pub fn new(ends_at_commit: bool, memory: Option<OwnedSemaphorePermit>) -> (Self, oneshot::Receiver<Option<T>>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender: Some(sender), ends_at_commit, memory }, receiver)
    }

    fn send(&mut self, result: Option<T>) {
        if let Some(sender) = self.sender.take() {
            // The proposer may have stopped waiting.
            let _ = sender.send(result);
        }
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for WriteResponder<T> {
    fn on_commit(&mut self, _: LogId) {
        self.memory = None;
        if self.ends_at_commit {
            self.send(None);
        }
    }

    fn on_complete(mut self, result: T) {
        self.send(Some(result));
    }
}

/// A member's data in the membership, besides its ID.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peer {
    pub peer_urls: Vec<String>,
    /// Whether the member was added as a voter. It is promoted automatically once it has caught up, but clients see it
    /// as a voter from the start.
    pub wants_vote: bool,
}

pub fn position(id: &LogId) -> Position {
    Position::new(id.leader_id.term + 1, id.index + 1)
}

pub fn position_or_start(id: Option<&LogId>) -> Position {
    id.map(position).unwrap_or_default()
}

/// Returns `None` for the position before the first entry.
pub fn log_id(position: Position) -> Option<LogId> {
    (position.index > 0)
        .then(|| LogId::new(CommittedLeaderId::new(position.term.saturating_sub(1)), position.index - 1))
}

/// Converts openraft's `term` to etcd's.
pub fn term(term: u64) -> u64 {
    term + 1
}

/// Converts a vote with etcd's term. Returns `None` for term 0, in which there are no votes.
pub fn vote(term: u64, node_id: u64, committed: bool) -> Option<Vote> {
    let term = term.checked_sub(1)?;
    Some(Vote { leader_id: LeaderId::new(term, node_id), committed })
}

/// Returns the leader that `vote` names, or `None` unless a quorum is known to have granted it.
pub fn elected(vote: &Vote) -> Option<u64> {
    vote.committed.then_some(vote.leader_id.voted_for)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn first_openraft_log_id_maps_to_term_1_index_1() {
        let first = LogId::new(CommittedLeaderId::new(0), 0);
        assert_eq!(position(&first), Position::new(1, 1));
        assert_eq!(log_id(Position::new(1, 1)), Some(first));
        assert_eq!(log_id(Position::default()), None);
    }
}
