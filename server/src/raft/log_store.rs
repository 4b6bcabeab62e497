//! openraft's log storage, based on the WAL.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};

use super::membership;
use super::types::{self, Entry, LogId, Proposal, TypeConfig, Vote};
use crate::store::Store;
use crate::threads;
use crate::wal::{self, EntryKind, HardState, Wal, receipt};

/// Most bytes of entries in one append message to a follower, as in etcd.
const APPEND_LIMIT_BYTES: usize = 1 << 20;

/// The log and the votes of this member. Clones share the WAL and serve as openraft's log readers.
#[derive(Clone)]
pub struct LogStore {
    wal: Wal,
    /// Only for assertions.
    store: Option<Store>,
}

impl LogStore {
    pub fn new(wal: Wal) -> Self {
        Self { wal, store: None }
    }

    /// Lets debug builds check that only entries are purged that `store` has flushed.
    pub fn beside(self, store: Store) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Returns the entries with `first <= index < end`, in etcd's numbering. Returns at least one entry, and more only up to
    /// `limit_bytes`.
    pub fn read(&self, first: u64, end: u64, limit_bytes: usize) -> io::Result<Vec<Entry>> {
        let entries = self.wal.read(first..end, limit_bytes).map_err(io::Error::other)?;
        entries.into_iter().map(from_wal).collect()
    }

    /// Reads entries as [`read`](Self::read) does. If they aren't in memory, reads them on a thread that may wait for the disk.
    pub async fn read_aside(&self, first: u64, end: u64, limit_bytes: usize) -> io::Result<Vec<Entry>> {
        if self.wal.is_recent(first) {
            return self.read(first, end, limit_bytes);
        }
        let log = self.clone();
        threads::spawn_blocking(move || log.read(first, end, limit_bytes)).await.map_err(io::Error::other)?
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let first = match range.start_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => index + 2,
            Bound::Unbounded => 1,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index + 2,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => u64::MAX,
        };
        // openraft may ask for a range that begins with purged entries. This isn't an error, so they are left out.
        self.read_aside(first.max(self.wal.first_index()), end, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.wal.state().and_then(|state| types::vote(state.term, state.vote, state.vote_committed)))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let first = start + 1;
        match self.read_aside(first, end + 1, APPEND_LIMIT_BYTES).await {
            // A stream to a follower may outlive this member's leadership, and its entries may be purged meanwhile. openraft ends after an
            // error. Without entries, it notices the new leader and ends only the stream.
            Err(_) if first < self.wal.first_index() => Ok(Vec::new()),
            read => read,
        }
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let purged = types::log_id(self.wal.purged());
        let last = types::log_id(self.wal.last());
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.max(purged) })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let before = self.wal.state().unwrap_or_default();
        let state = HardState {
            term: types::term(vote.leader_id.term),
            vote: vote.leader_id.voted_for,
            commit: before.commit,
            vote_committed: vote.committed,
        };
        // If this vote is already on disk, the only change is that the candidate has won. A crash may lose that: this member still
        // votes for no other candidate in this term. So there is no need to wait for a sync, and an election takes one sync less.
        let is_given = (before.term, before.vote) == (state.term, state.vote);
        debug_assert!(
            state.term > before.term || is_given || vote.committed,
            "a member gives one vote in each term: {before:?}, then {state:?}"
        );
        let (done, saved) = receipt();
        self.wal.save_state(state, done).await.map_err(io::Error::other)?;
        if is_given { Ok(()) } else { saved.await }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.wal.save_commit_lazily(types::position(&committed).index);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let Some(commit) = self.wal.state().map(|state| state.commit).filter(|commit| *commit > 0) else {
            return Ok(None);
        };
        if commit <= self.wal.purged().index {
            return Ok(types::log_id(self.wal.purged()));
        }
        Ok(self.read(commit, commit + 1, usize::MAX)?.first().map(RaftEntry::log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<wal::Entry> = entries.into_iter().map(to_wal).collect();
        self.wal.append(entries, move |result| callback.io_completed(result)).await.map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.wal.truncate_after(types::position_or_start(last.as_ref()).index).map_err(io::Error::other)
    }

    async fn purge(&mut self, through: LogId) -> io::Result<()> {
        let position = types::position(&through);
        debug_assert!(
            self.store.as_ref().is_none_or(|store| store.flushed().index >= position.index),
            "log entries are deleted only after the store has flushed them, but {position} isn't flushed"
        );
        self.wal
            .purge_through(position, move |result| {
                // No caller waits for a purge. If it fails, the log has failed, which ends the process.
                if let Err(error) = result {
                    tracing::error!(%position, %error, "failed to purge the log");
                }
            })
            .await
            .map_err(io::Error::other)
    }
}

fn to_wal(entry: Entry) -> wal::Entry {
    let position = types::position(&entry.log_id);
    let (kind, data) = match entry.payload {
        EntryPayload::Blank => (EntryKind::Normal, bytes::Bytes::new()),
        EntryPayload::Normal(Proposal(data)) => (EntryKind::Normal, data),
        EntryPayload::Membership(membership) => (EntryKind::ConfChangeV2, membership::encode(&membership)),
    };
    wal::Entry { kind, position, data }
}

pub(super) fn from_wal(entry: wal::Entry) -> io::Result<Entry> {
    let payload = match entry.kind {
        EntryKind::Normal if entry.data.is_empty() => EntryPayload::Blank,
        EntryKind::Normal => EntryPayload::Normal(Proposal(entry.data)),
        EntryKind::ConfChange | EntryKind::ConfChangeV2 => {
            EntryPayload::Membership(membership::decode(&entry.data).map_err(io::Error::other)?)
        }
    };
    let log_id = types::log_id(entry.position).ok_or_else(|| io::Error::other("an entry of the log has index 0"))?;
    Ok(Entry { log_id, payload })
}
