//! Encodes a membership as a Raft log entry.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;

use crate::{peer, raftpb};

impl peer::Membership {
    /// Encodes the membership as a `ConfChangeV2` entry, so that etcd's tools can print it.
    ///
    /// etcd logs single changes, whereas Quorate logs the whole configuration, in the `context` field. The `changes`
    /// list adds every member: this shows the members to WAL readers, and is idempotent on replay.
    pub fn to_entry(&self) -> Bytes {
        let voters: BTreeSet<u64> = self.configs.iter().flat_map(|voters| &voters.ids).copied().collect();
        let kind = |id: u64| match voters.contains(&id) {
            true => raftpb::ConfChangeType::ConfChangeAddNode,
            false => raftpb::ConfChangeType::ConfChangeAddLearnerNode,
        };
        let changes = self
            .members
            .iter()
            .map(|member| raftpb::ConfChangeSingle { r#type: Some(kind(member.id) as i32), node_id: Some(member.id) });
        let change = raftpb::ConfChangeV2 {
            transition: Some(raftpb::ConfChangeTransition::Auto as i32),
            changes: changes.collect(),
            context: Some(self.encode_to_vec().into()),
        };
        change.encode_to_vec().into()
    }
}
