//! The data directory of a member that has taken over from etcd.

use std::error::Error;

use prost::Message;
use quorate_format::position::Position;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_wal::{Entry, EntryKind, HardState};
use serde_json::json;

use crate::Id;
use crate::environment::disk::Disk;
use crate::environment::network::url;

const STATE: TakeoverState = TakeoverState { etcd_version: EtcdVersion::new(3, 6, 5), finalized: None };

/// Returns the entries with which etcd bootstraps a cluster: one addition per member.
pub fn first_entries(initial_members: &[Id]) -> Vec<Entry> {
    let add = |(index, &id)| {
        let change = ConfChange {
            r#type: Some(ConfChangeType::ConfChangeAddNode.into()),
            node_id: Some(id),
            context: Some(json!({"id": id, "peerURLs": [url(id)]}).to_string().into()),
            ..ConfChange::default()
        };
        Entry { kind: EntryKind::ConfChange, position: Position::new(1, index), data: change.encode_to_vec().into() }
    };
    (1..).zip(initial_members).map(add).collect()
}

/// Marks the member as mixed. Like etcd, it commits the `first` entries without an election.
pub fn prepare(disk: &Disk, first: &[Entry]) -> Result<(), Box<dyn Error>> {
    if let Some(Position { term, index }) = first.last().map(|entry| entry.position) {
        disk.save_state(HardState { term, commit: index, ..HardState::default() })?;
    }
    Ok(disk.data_dir()?.record_takeover(Some(STATE))?)
}
