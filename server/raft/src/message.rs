//! etcd's `raftpb.Message`, with the fields and types that members exchange.

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_proto::raftpb;
use quorate_wal::{self as wal, EntryKind};

#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(enumeration = "Kind", tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(uint64, tag = "3")]
    pub from: u64,
    /// Must be 0 in `Prop` and `ReadIndex`: etcd panics when it forwards one that has a term.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    #[prost(uint64, tag = "5")]
    pub log_term: u64,
    #[prost(uint64, tag = "6")]
    pub index: u64,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<raftpb::Entry>,
    #[prost(uint64, tag = "8")]
    pub commit: u64,
    /// etcd 3.5 sends an empty one in every message.
    #[prost(message, optional, boxed, tag = "9")]
    pub snapshot: Option<Box<raftpb::Snapshot>>,
    #[prost(bool, tag = "10")]
    pub reject: bool,
    #[prost(uint64, tag = "11")]
    pub reject_hint: u64,
    #[prost(bytes = "bytes", tag = "12")]
    pub context: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// Stands for the types that etcd uses only inside a member.
    Local = 0,
    Prop = 2,
    App = 3,
    AppResp = 4,
    Vote = 5,
    VoteResp = 6,
    Snap = 7,
    Heartbeat = 8,
    HeartbeatResp = 9,
    TransferLeader = 13,
    TimeoutNow = 14,
    ReadIndex = 15,
    ReadIndexResp = 16,
    PreVote = 17,
    PreVoteResp = 18,
}

impl Message {
    /// Returns whether it carries the finalize entry, which etcd must never receive: it panics on `ConfChangeV2`.
    pub fn is_quorate_only(&self) -> bool {
        self.entries.iter().any(|entry| entry_kind(entry) == EntryKind::ConfChangeV2)
    }

    /// Returns the entry before those of an append, or a candidate's last entry.
    pub fn position(&self) -> Position {
        Position::new(self.log_term, self.index)
    }

    pub fn snapshot_position(&self) -> Position {
        let metadata = self.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
        metadata.map(|metadata| Position::new(metadata.term(), metadata.index())).unwrap_or_default()
    }
}

pub fn entry_kind(entry: &raftpb::Entry) -> EntryKind {
    match entry.r#type() {
        raftpb::EntryType::EntryNormal => EntryKind::Normal,
        raftpb::EntryType::EntryConfChange => EntryKind::ConfChange,
        raftpb::EntryType::EntryConfChangeV2 => EntryKind::ConfChangeV2,
    }
}

pub fn entry_from_wire(entry: raftpb::Entry) -> wal::Entry {
    let position = Position::new(entry.term(), entry.index());
    wal::Entry { kind: entry_kind(&entry), position, data: entry.data.unwrap_or_default() }
}

pub fn entry_to_wire(wal::Entry { kind, position, data }: wal::Entry) -> raftpb::Entry {
    let data = Some(data).filter(|data| !data.is_empty());
    raftpb::Entry { r#type: Some(kind as i32), term: Some(position.term), index: Some(position.index), data }
}
