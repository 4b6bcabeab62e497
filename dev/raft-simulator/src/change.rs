//! Membership changes. As in etcd, every node validates a change when it applies it, and skips an invalid one.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_raft::Members;

#[derive(Debug, Clone, Copy)]
pub enum Change {
    Add,
    AddLearner,
    Promote,
    Remove,
}

#[derive(Clone, Default, PartialEq)]
pub struct Membership {
    pub members: Members,
    /// These IDs are never used again.
    pub removed: BTreeSet<u64>,
}

impl Change {
    pub const ALL: [Self; 4] = [Self::Add, Self::AddLearner, Self::Promote, Self::Remove];

    pub fn encode(self, id: u64) -> Bytes {
        let kind = match self {
            Self::Add | Self::Promote => ConfChangeType::ConfChangeAddNode,
            Self::AddLearner => ConfChangeType::ConfChangeAddLearnerNode,
            Self::Remove => ConfChangeType::ConfChangeRemoveNode,
        };
        let change = ConfChange { id: Some(self as u64), r#type: Some(kind.into()), node_id: Some(id), context: None };
        change.encode_to_vec().into()
    }
}

impl Membership {
    /// Returns the change unless it is invalid.
    pub fn apply(&mut self, data: &[u8]) -> Option<Change> {
        let decoded = ConfChange::decode(data).expect("a membership change is intact");
        let (change, id) = (Change::ALL[decoded.id() as usize], decoded.node_id());
        match (change, self.members.get(&id)) {
            _ if self.removed.contains(&id) => return None,
            (Change::Add, None) | (Change::Promote, Some(false)) => self.members.insert(id, true),
            (Change::AddLearner, None) => self.members.insert(id, false),
            // Two voters stay: as in etcd, a sole survivor that misses the commit of the other's removal has no quorum.
            (Change::Remove, Some(is_voter)) if !is_voter || self.ids(true).len() > 2 => {
                self.removed.insert(id);
                self.members.remove(&id)
            }
            _ => return None,
        };
        Some(change)
    }

    /// Returns the voters or the learners.
    pub fn ids(&self, are_voters: bool) -> Vec<u64> {
        self.members.iter().filter(|(_, is_voter)| **is_voter == are_voters).map(|(id, _)| *id).collect()
    }
}
