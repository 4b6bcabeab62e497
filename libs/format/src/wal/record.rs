//! The records in a frame and their protobuf encoding (`walpb.Record`, `raftpb.Entry`, `raftpb.HardState`,
//! `walpb.Snapshot`, `etcdserverpb.Metadata`). Numbers are written even when zero, as Go's encoder does.

use bytes::Bytes;

use crate::protobuf::{Value, put_bytes, put_uint, take_field, take_varint};

/// A WAL record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The member and cluster that the WAL belongs to. The second record of every segment.
    Metadata {
        node_id: u64,
        cluster_id: u64,
    },
    Entry(Entry),
    State(State),
    /// The CRC chain so far. The first record of every segment. Encoding one restarts the chain at its value.
    Crc(u32),
    Snapshot(Snapshot),
}

/// An entry of the Raft log. If its index was written before, it replaces the earlier entry and all entries after that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub entry_type: EntryType,
    pub term: u64,
    /// Indexes begin at 1 and have no gaps.
    pub index: u64,
    /// An `InternalRaftRequest` or a configuration change. Empty in the first entry of a leader's term.
    pub data: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum EntryType {
    #[default]
    Normal = 0,
    ConfChange = 1,
    ConfChangeV2 = 2,
}

/// Raft's hard state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct State {
    /// Greater than 0.
    pub term: u64,
    /// The member that got this member's vote in this term, or 0.
    pub vote: u64,
    pub commit: u64,
    /// Whether a quorum has granted this vote, so that its candidate leads the term. This field (1001) is Quorate's
    /// own; etcd ignores it.
    pub vote_committed: bool,
}

/// A log position for which a snapshot exists. Entries up to it may have been removed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    pub index: u64,
    pub term: u64,
    /// Always present for an index above 0 since etcd 3.5.
    pub conf_state: Option<ConfState>,
}

/// Raft's membership.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConfState {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The previous voters during a joint configuration change.
    pub voters_outgoing: Vec<u64>,
    /// Voters that become learners at the end of a joint configuration change.
    pub learners_next: Vec<u64>,
    pub auto_leave: bool,
}

/// The number in `walpb.Record.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    Metadata = 1,
    Entry = 2,
    State = 3,
    Crc = 4,
    Snapshot = 5,
}

const VOTE_COMMITTED: u32 = 1001;

impl Kind {
    pub(super) fn from_number(number: u64) -> Option<Self> {
        Some(match number {
            1 => Self::Metadata,
            2 => Self::Entry,
            3 => Self::State,
            4 => Self::Crc,
            5 => Self::Snapshot,
            _ => return None,
        })
    }
}

impl EntryType {
    fn from_number(number: u64) -> Option<Self> {
        Some(match number {
            0 => Self::Normal,
            1 => Self::ConfChange,
            2 => Self::ConfChangeV2,
            _ => return None,
        })
    }
}

pub(super) fn put_metadata(out: &mut Vec<u8>, node_id: u64, cluster_id: u64) {
    put_uint(out, 1, node_id);
    put_uint(out, 2, cluster_id);
}

pub(super) fn put_state(out: &mut Vec<u8>, state: &State) {
    let State { term, vote, commit, vote_committed } = *state;
    put_uint(out, 1, term);
    put_uint(out, 2, vote);
    put_uint(out, 3, commit);
    // Write this field even if false, to detect corruption of the record's type, which the CRC doesn't cover. Log
    // entries have no such field, so a hard state can never be misread as an entry.
    put_uint(out, VOTE_COMMITTED, u64::from(vote_committed));
}

pub(super) fn put_snapshot(out: &mut Vec<u8>, snapshot: &Snapshot) {
    let Snapshot { index, term, conf_state } = snapshot;
    put_uint(out, 1, *index);
    put_uint(out, 2, *term);
    if let Some(conf_state) = conf_state {
        let mut nested = Vec::new();
        conf_state.put(&mut nested);
        put_bytes(out, 3, &nested);
    }
}

impl ConfState {
    /// Appends the protobuf encoding (`raftpb.ConfState`).
    pub fn put(&self, out: &mut Vec<u8>) {
        let Self { voters, learners, voters_outgoing, learners_next, auto_leave } = self;
        for (field, ids) in [(1, voters), (2, learners), (3, voters_outgoing), (4, learners_next)] {
            for id in ids {
                put_uint(out, field, *id);
            }
        }
        put_uint(out, 5, u64::from(*auto_leave));
    }

    fn parse(mut bytes: &[u8]) -> Option<Self> {
        let mut state = Self::default();
        while !bytes.is_empty() {
            let (field, value) = take_field(&mut bytes)?;
            let ids = match (field, value) {
                (1, _) => &mut state.voters,
                (2, _) => &mut state.learners,
                (3, _) => &mut state.voters_outgoing,
                (4, _) => &mut state.learners_next,
                (5, Value::Uint(leave)) => {
                    state.auto_leave = leave != 0;
                    continue;
                }
                _ => return None,
            };
            match value {
                Value::Uint(id) => ids.push(id),
                Value::Bytes(mut packed) => {
                    while !packed.is_empty() {
                        ids.push(take_varint(&mut packed)?);
                    }
                }
            }
        }
        Some(state)
    }
}

/// Parses the data of a record of `kind`. Returns `None` if it doesn't match that kind's protobuf schema.
///
/// Rejects unknown fields, which protobuf would skip. The CRC doesn't cover a record's type, so only a schema mismatch
/// reveals a bit flip there.
pub(super) fn parse(kind: Kind, crc: u32, data: &Bytes) -> Option<Record> {
    match kind {
        Kind::Metadata => {
            let [node_id, cluster_id] = parse_uints(data)?;
            Some(Record::Metadata { node_id, cluster_id })
        }
        Kind::Entry => parse_entry(data).map(Record::Entry),
        Kind::State => parse_state(data).map(Record::State),
        Kind::Crc => data.is_empty().then_some(Record::Crc(crc)),
        Kind::Snapshot => parse_snapshot(data).map(Record::Snapshot),
    }
}

/// Parses fields 1 to `N`, which are all numbers. Missing fields are zero.
fn parse_uints<const N: usize>(mut bytes: &[u8]) -> Option<[u64; N]> {
    let mut values = [0; N];
    while !bytes.is_empty() {
        let (field, Value::Uint(value)) = take_field(&mut bytes)? else { return None };
        *values.get_mut(field as usize - 1)? = value;
    }
    Some(values)
}

fn parse_entry(data: &Bytes) -> Option<Entry> {
    let mut entry = Entry { entry_type: EntryType::Normal, term: 0, index: 0, data: Bytes::new() };
    let mut rest: &[u8] = data;
    while !rest.is_empty() {
        match take_field(&mut rest)? {
            (1, Value::Uint(number)) => entry.entry_type = EntryType::from_number(number)?,
            (2, Value::Uint(term)) => entry.term = term,
            (3, Value::Uint(index)) => entry.index = index,
            (4, Value::Bytes(bytes)) => entry.data = data.slice_ref(bytes),
            _ => return None,
        }
    }
    // Raft numbers entries from 1. The highest index is rejected, because no entry could follow it.
    (1..u64::MAX).contains(&entry.index).then_some(entry)
}

fn parse_state(mut bytes: &[u8]) -> Option<State> {
    let mut state = State::default();
    while !bytes.is_empty() {
        match take_field(&mut bytes)? {
            (1, Value::Uint(term)) => state.term = term,
            (2, Value::Uint(vote)) => state.vote = vote,
            (3, Value::Uint(commit)) => state.commit = commit,
            (VOTE_COMMITTED, Value::Uint(committed)) => state.vote_committed = committed != 0,
            _ => return None,
        }
    }
    // Reject a vote or commit index with term 0, which Raft never produces. It appears when a corrupt record type makes
    // an empty log entry parse as a hard state.
    (state.term > 0 || state == State::default()).then_some(state)
}

fn parse_snapshot(mut bytes: &[u8]) -> Option<Snapshot> {
    let mut snapshot = Snapshot::default();
    while !bytes.is_empty() {
        match take_field(&mut bytes)? {
            (1, Value::Uint(index)) => snapshot.index = index,
            (2, Value::Uint(term)) => snapshot.term = term,
            (3, Value::Bytes(nested)) => snapshot.conf_state = Some(ConfState::parse(nested)?),
            _ => return None,
        }
    }
    (snapshot.index < u64::MAX).then_some(snapshot)
}
