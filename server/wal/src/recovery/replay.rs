//! WAL replay: rebuilds the Raft log and checks its invariants.

use quorate_format::position::Position;
use quorate_format::wal::{self as format, ConfState, Record};
use quorate_machine::mark;

use crate::entry::{Entry, HardState, Metadata};
use crate::summary::Change;
use crate::tail::TailCache;
use crate::terms::TermIndex;

/// Returns the empty `ConfState`, which serves as a flag in a WAL snapshot record. When replay finds this flag, it
/// discards all earlier entries, because a snapshot has replaced the Raft log. etcd's tools ignore the flag.
pub(crate) fn reset_conf_state() -> ConfState {
    ConfState::default()
}

pub(crate) fn snapshot_change(snapshot: &format::Snapshot) -> Change {
    let resets = snapshot.conf_state.as_ref().is_some_and(|members| *members == reset_conf_state());
    Change::Snapshot { position: Position { term: snapshot.term, index: snapshot.index }, resets }
}

/// Validates WAL records in write order and rebuilds the Raft log from them.
pub(crate) struct Replay {
    metadata: Option<Metadata>,
    state: Option<HardState>,
    /// Index of the first entry, or of the next one if there are no entries.
    first_index: u64,
    last_index: u64,
    terms: TermIndex,
    tail: TailCache,
    /// Start of the Raft log: the oldest snapshot marker after which no entry is missing.
    start: Option<Position>,
    /// Position of the newest snapshot marker.
    snapshot: Option<Position>,
}

/// The result of reading a whole WAL.
pub(crate) struct Replayed {
    pub(crate) state: Option<HardState>,
    pub(crate) purged: Position,
    pub(crate) last: Position,
    pub(crate) snapshot: Position,
    pub(crate) terms: TermIndex,
    pub(crate) tail: TailCache,
}

impl Replay {
    /// Starts the replay. `first_index` comes from the name of the first segment; it is 0 in a new WAL.
    pub(crate) fn new(first_index: u64, tail_bytes: usize) -> Self {
        let first_index = first_index.max(1);
        Self {
            metadata: None,
            state: None,
            first_index,
            last_index: first_index - 1,
            terms: TermIndex::unknown_before(first_index),
            tail: TailCache::new(tail_bytes),
            start: None,
            snapshot: None,
        }
    }

    pub(crate) fn metadata(&self) -> Option<Metadata> {
        self.metadata
    }

    /// Returns the index of the last entry read, or of the snapshot to which the WAL was reset.
    pub(crate) fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Applies the next record. Returns true if it deletes all earlier entries. The error explains why the record can't
    /// be valid here.
    pub(crate) fn record(&mut self, record: Record) -> Result<bool, String> {
        match record {
            Record::Metadata { node_id, cluster_id } => {
                self.apply_metadata(Metadata { node_id, cluster_id }).map(|()| false)
            }
            Record::Entry(entry) => self.apply_entry(entry).map(|()| false),
            Record::State(state) => self.apply_state(state).map(|()| false),
            Record::Snapshot(snapshot) => self.change(snapshot_change(&snapshot)),
            Record::Crc(_) => Ok(false),
        }
    }

    /// Like [`Replay::record`], for a part of a segment's summary.
    pub(super) fn change(&mut self, change: Change) -> Result<bool, String> {
        match change {
            Change::Snapshot { position, resets } => Ok(self.apply_snapshot(position, resets)),
            Change::Entries { first, last_index } => {
                // The cached entries must be the last ones.
                self.tail.purge_through(u64::MAX);
                (first.index..=last_index).try_for_each(|index| self.apply_position(Position { index, ..first }))?;
                Ok(false)
            }
        }
    }

    /// Returns `None` if the WAL has no snapshot marker to start from.
    pub(crate) fn finish(mut self) -> Option<Replayed> {
        let purged = self.start?;
        self.tail.purge_through(purged.index);
        self.terms.start_at(purged);
        let term = self.terms.term_of(self.last_index)?;
        let last = Position { term, index: self.last_index };
        debug_assert!(purged.index <= last.index, "the log starts at {purged}, but ends at {last}");
        Some(Replayed { state: self.state, purged, last, snapshot: self.snapshot?, terms: self.terms, tail: self.tail })
    }

    fn apply_metadata(&mut self, metadata: Metadata) -> Result<(), String> {
        match self.metadata {
            Some(first) if first != metadata => Err(format!(
                "it belongs to member {:x} in cluster {:x}, but the earlier segments belong to member {:x} in cluster \
                 {:x}",
                metadata.node_id, metadata.cluster_id, first.node_id, first.cluster_id
            )),
            _ => {
                self.metadata = Some(metadata);
                Ok(())
            }
        }
    }

    fn apply_entry(&mut self, record: format::Entry) -> Result<(), String> {
        let entry = Entry::from_record(record);
        self.apply_position(entry.position)?;
        self.tail.push(entry, 0);
        self.tail.shrink(0);
        Ok(())
    }

    fn apply_position(&mut self, position: Position) -> Result<(), String> {
        let Position { term, index } = position;
        if index > self.last_index + 1 {
            return Err(format!("entry {index} follows entry {}: those between are missing", self.last_index));
        }
        let committed = self.state.map_or(0, |state| state.commit);
        if index <= committed {
            return Err(format!(
                "entry {index} would replace one of the entries through {committed}, which are committed"
            ));
        }
        if let Some(before) = self.terms.term_of(index - 1).filter(|before| *before > term) {
            return Err(format!("entry {index} of term {term} follows one of term {before}"));
        }
        if index <= self.last_index {
            mark!("wal: replay overwrites truncated entries");
            self.tail.truncate_after(index - 1);
            self.terms.truncate_after(index - 1);
            self.first_index = self.first_index.min(index);
        }
        self.last_index = index;
        self.terms.push(position);
        Ok(())
    }

    fn apply_state(&mut self, state: HardState) -> Result<(), String> {
        if let Some(before) = self.state
            && (state.term < before.term || state.commit < before.commit)
        {
            return Err(format!(
                "a state of term {} and commit index {} follows one of term {} and commit index {}",
                state.term, state.commit, before.term, before.commit
            ));
        }
        if state.commit > self.last_index {
            return Err(format!("its commit index {} is after the last entry {}", state.commit, self.last_index));
        }
        self.state = Some(state);
        Ok(())
    }

    /// Replays a snapshot marker. If the snapshot came from another member, discards all earlier entries and returns
    /// true.
    ///
    /// Such a snapshot lies beyond the last entry, has another term than the entry at its index, or has the flag
    /// `resets`. The flag is needed because terms can't always be compared: the entry at that index may have been
    /// purged with its segment, while later stale entries remain.
    fn apply_snapshot(&mut self, marker: Position, resets: bool) -> bool {
        self.snapshot = Some(marker);
        let conflicts = marker.index >= self.first_index && self.terms.term_of(marker.index) != Some(marker.term);
        if resets || marker.index > self.last_index || conflicts {
            mark!("wal: replay discards the entries before a snapshot");
            self.tail.purge_through(u64::MAX);
            self.terms = TermIndex::new(marker);
            self.first_index = marker.index + 1;
            self.last_index = marker.index;
            self.start = Some(marker);
            return true;
        }
        let complete = marker.index + 1 >= self.first_index;
        if complete && self.start.is_none_or(|start| marker.index < start.index) {
            self.start = Some(marker);
        }
        false
    }
}
