//! Membership changes, and the reasons to reject one.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use quorate_format::position::Position;

use super::strict;
use crate::types::{Peer, StoredMembership};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Add { id: u64, peer_urls: Vec<String>, learner: bool },
    Remove(u64),
    Update { id: u64, peer_urls: Vec<String> },
    Promote(u64),
    Replace(Replacement),
}

/// Replaces a member that has lost data with a new member ID at the same peer URLs.
///
/// The former member may have forgotten acknowledged entries and granted votes, so its ID must never return. A voter's
/// replacement is promoted once it has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replacement {
    pub former_id: u64,
    pub id: u64,
    /// The last entry that the former member knew to be committed.
    pub committed: Position,
    /// Whether the former member is still running. It participates in Raft until it learns of its replacement.
    pub is_running: bool,
    /// Random ID of the process that requests the replacement. The leader uses it to verify that the same process
    /// serves the member's peer URLs. A peer sends it in a header.
    pub requester: Option<u64>,
}

/// Why a membership change was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("a member with this id exists")]
    IdExists,
    #[error("a member with this id was removed, and its id can't be used again")]
    IdRemoved,
    #[error("a member with one of these peer URLs exists")]
    PeerUrlExists,
    #[error("no member has this id")]
    NotFound,
    #[error("the member is already a voter")]
    NotLearner,
    #[error("the learner has not caught up yet")]
    LearnerNotReady,
    #[error("the cluster has as many learners as --max-learners allows")]
    TooManyLearners,
    #[error("the last voting member can't be removed")]
    LastVoter,
    /// Another process runs as this member. One of them has a copy of the other's data directory.
    #[error("the member is running")]
    Running,
    /// The requester isn't the process at the member's peer URLs, so it may be running on a copy of the data directory.
    #[error("the process that requests the replacement doesn't respond at the member's peer URLs")]
    NotAtPeerUrls,
    #[error("the leader lacks entries that the member knows to be committed: its log ends at entry {last}")]
    CommittedMissing { last: u64 },
    #[error(transparent)]
    Strict(#[from] strict::Refusal),
}

/// The leader's next action for a requested membership change.
#[derive(Debug, PartialEq, Eq)]
pub enum ChangeStep {
    /// The change has already been applied.
    Done,
    /// Transfer leadership, so that the next leader removes this member. A leader that removed itself would have to
    /// keep leading until the others learn of it.
    TransferLeadership,
    Write(ChangeMembers<u64, Peer>),
}

impl Change {
    /// Decides what the leader `own_id` has to do for this change.
    pub fn next_step(&self, own_id: u64, membership: &StoredMembership) -> ChangeStep {
        if self.is_done(membership) {
            ChangeStep::Done
        } else if *self == Change::Remove(own_id) && membership.voter_ids().count() > 1 {
            ChangeStep::TransferLeadership
        } else {
            ChangeStep::Write(self.clone().into_openraft(membership))
        }
    }

    /// Returns whether this change is a member replacement that has already been applied. The requester retries if the
    /// response is lost.
    fn is_done(&self, membership: &StoredMembership) -> bool {
        let has = |wanted: u64| membership.nodes().any(|(id, _)| *id == wanted);
        matches!(self, Change::Replace(Replacement { former_id, id, .. }) if has(*id) && !has(*former_id))
    }

    /// Returns the voter set after the change, or `None` if it stays the same.
    pub fn voters_after(&self, membership: &StoredMembership) -> Option<BTreeSet<u64>> {
        let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
        let is_changed = match self {
            Change::Remove(id) | Change::Replace(Replacement { former_id: id, .. }) => voters.remove(id),
            Change::Promote(id) => voters.insert(*id),
            Change::Add { .. } | Change::Update { .. } => false,
        };
        is_changed.then_some(voters)
    }

    fn into_openraft(self, membership: &StoredMembership) -> ChangeMembers<u64, Peer> {
        match self {
            Change::Add { id, peer_urls, learner } => {
                ChangeMembers::AddNodes(BTreeMap::from([(id, Peer { peer_urls, wants_vote: !learner })]))
            }
            Change::Remove(id) if membership.voter_ids().any(|voter| voter == id) => {
                ChangeMembers::RemoveVoters(BTreeSet::from([id]))
            }
            Change::Remove(id) => ChangeMembers::RemoveNodes(BTreeSet::from([id])),
            Change::Update { id, peer_urls } => {
                let wants_vote = membership.membership().get_node(&id).is_some_and(|node| node.wants_vote);
                ChangeMembers::SetNodes(BTreeMap::from([(id, Peer { peer_urls, wants_vote })]))
            }
            Change::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            Change::Replace(Replacement { former_id, id, .. }) => {
                let former = membership.membership().get_node(&former_id).cloned().unwrap_or_default();
                let votes = membership.voter_ids().any(|voter| voter == former_id);
                let removed = BTreeSet::from([former_id]);
                ChangeMembers::Batch(vec![
                    if votes { ChangeMembers::RemoveVoters(removed) } else { ChangeMembers::RemoveNodes(removed) },
                    ChangeMembers::AddNodes(BTreeMap::from([(
                        id,
                        Peer { wants_vote: votes || former.wants_vote, ..former },
                    )])),
                ])
            }
        }
    }
}
