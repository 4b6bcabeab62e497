//! The replicated state that a mixed member keeps only for etcd, which gets it in a snapshot or by a revert.

use std::collections::BTreeSet;

use quorate_store::{self as store, ExportView, MixedRow, Store};
use quorate_wal::{EntryKind, Wal};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Error;
use crate::etcd::Cluster;
use crate::etcd::v2_store::{Request, V2Store};
use crate::revert::for_each_entry;

/// The entry that all members must have before the leader appends the finalize entry. It prevents their revert until
/// the next blank entry, such as a new leader's. To etcd, it is a request that lists the alarms.
pub const FINALIZE_INTENT: &[u8] = b"\x08\x01\x52\x02\x10\x01";

/// The other rows are the nodes of the v2 store, by their paths.
const STATE_ROW: &str = "state";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MixedState {
    pub v2: V2Store,
    /// The members whose role in etcd's member list is the opposite of that in Raft's configuration.
    pub mislisted: BTreeSet<u64>,
    /// Whether a [`FINALIZE_INTENT`] is in force.
    pub is_finalizing: bool,
}

impl MixedState {
    pub fn load(view: &ExportView<'_>) -> Result<Self, store::Error> {
        let (mut state, mut nodes) = (Self::default(), Vec::new());
        view.mixed_rows(|name, value| {
            match name {
                STATE_ROW => state = serde_json::from_slice(value)?,
                path => nodes.push((path.to_owned(), serde_json::from_slice(value)?)),
            }
            Ok(())
        })?;
        nodes.into_iter().for_each(|(path, node)| state.v2.insert(path, node));
        state.v2.take_changes().for_each(drop);
        Ok(state)
    }

    /// Returns the rows that may have changed since the last call.
    pub fn take_rows(&mut self) -> Vec<MixedRow> {
        let state = (STATE_ROW.to_owned(), Some(json!(self)));
        let rows = self.v2.take_changes().map(|(path, node)| (path, node.map(|node| json!(node)))).chain([state]);
        rows.map(|(name, value)| (name, value.map(|value| value.to_string().into()))).collect()
    }

    /// Returns etcd's member list for the members of Raft's configuration.
    pub fn listed(&self, raft: &Cluster) -> Cluster {
        let mut listed = raft.clone();
        listed.members.values_mut().for_each(|member| member.is_learner ^= self.mislisted.contains(&member.id));
        listed
    }
}

/// Returns whether a stopped mixed member has v2 keys at the end of its log.
pub fn has_v2_keys(store: &Store, wal: &Wal) -> Result<bool, Error> {
    let mut v2 = store.with_export_view(MixedState::load)?.v2;
    for_each_entry(wal, store.applied().index, wal.last().index, |entry| {
        if entry.kind == EntryKind::Normal
            && let Ok(Some(request)) = Request::from_entry(&entry.data)
        {
            v2.apply(&request);
        }
        Ok(())
    })?;
    Ok(v2.keys().next().is_some())
}
