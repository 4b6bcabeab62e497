//! Raft entries and the other values that the WAL stores.

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_format::wal as format;

use super::options::ENTRY_OVERHEAD_BYTES;

pub use quorate_format::wal::{ConfState, EntryType as EntryKind, State as HardState};

/// A Raft log entry. Clones share its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub kind: EntryKind,
    pub position: Position,
    /// Empty in the first entry of a leader's term.
    pub data: Bytes,
}

/// The member and cluster that a WAL belongs to. Every segment begins with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata {
    pub node_id: u64,
    pub cluster_id: u64,
}

impl Entry {
    /// Returns the size by which the entry counts against the limits in [`Options`](super::Options).
    pub(super) fn memory_bytes(&self) -> usize {
        self.data.len() + ENTRY_OVERHEAD_BYTES
    }

    pub(super) fn to_record(&self) -> format::Entry {
        let Self { kind, position, data } = self;
        format::Entry { entry_type: *kind, term: position.term, index: position.index, data: data.clone() }
    }

    pub(super) fn from_record(record: format::Entry) -> Self {
        let format::Entry { entry_type, term, index, data } = record;
        Self { kind: entry_type, position: Position { term, index }, data }
    }
}
