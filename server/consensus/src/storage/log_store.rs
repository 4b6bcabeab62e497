//! openraft's log storage, based on the WAL.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use futures::{Stream, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use quorate_machine::{mark, threads};
use quorate_store::Store;
use quorate_wal::{self as wal, EntryKind, HardState, Wal, completion};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::membership::convert;
use crate::types::{self, Entry, LogId, Proposal, TypeConfig, Vote};

/// Maximum size of the entries in one append message, as in etcd.
pub(crate) const APPEND_LIMIT_BYTES: usize = 1 << 20;
/// Maximum size of a request that waits in memory to be applied.
const MAX_QUEUED_REQUEST_BYTES: usize = 32 << 10;

/// The log and the votes of this member. Clones share the WAL and serve as openraft's log readers.
#[derive(Clone)]
pub struct LogStore {
    wal: Wal,
    vote_synced: watch::Sender<Instant>,
    /// Only for assertions.
    store: Option<Store>,
}

impl LogStore {
    pub fn new(wal: Wal) -> Self {
        Self { wal, vote_synced: watch::Sender::new(Instant::now()), store: None }
    }

    /// Returns the time at which the last vote became durable. openraft handles no message during that fsync.
    pub fn vote_synced(&self) -> watch::Receiver<Instant> {
        self.vote_synced.subscribe()
    }

    /// Lets debug builds assert that `store` has flushed an entry before it is purged.
    pub fn with_store(self, store: Store) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Returns the entries with `first <= index < end`, in etcd's numbering. Returns at least one entry, and more only
    /// up to `limit_bytes`.
    pub fn read(&self, first: u64, end: u64, limit_bytes: usize) -> io::Result<Vec<Entry>> {
        let entries = self.wal.read(first..end, limit_bytes).map_err(io::Error::other)?;
        entries.into_iter().map(from_wal).collect()
    }

    /// Like [`read`](Self::read), but uses a blocking thread unless the entries are cached in memory.
    pub async fn read_async(&self, first: u64, end: u64, limit_bytes: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.wal.read_cached(first..end, limit_bytes) {
            return entries.into_iter().map(from_wal).collect();
        }
        let log = self.clone();
        threads::spawn_blocking(move || log.read(first, end, limit_bytes)).await.map_err(io::Error::other)?
    }

    /// Completes an entry from `entries_stream`. No request is empty: the WAL stores blank entries that way.
    pub async fn load_data(&self, entry: &mut Entry) -> io::Result<()> {
        if matches!(&entry.payload, EntryPayload::Normal(Proposal(data)) if data.is_empty()) {
            mark!("raft: large entry is read again to apply it");
            let position = types::position(&entry.log_id);
            let stored = self.read_async(position.index, position.index + 1, usize::MAX).await?.pop();
            *entry = stored.ok_or_else(|| io::Error::other(format!("the log lacks the committed entry {position}")))?;
        }
        Ok(())
    }

    /// Converts openraft's range to the arguments of [`read`](Self::read).
    fn bounds(&self, range: impl RangeBounds<u64>) -> (u64, u64) {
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
        // openraft may request a range that starts with purged entries. Skip them instead of failing.
        (first.max(self.wal.first_index()), end)
    }
}

fn without_large_data(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(Proposal(data)) = &mut entry.payload
        && data.len() > MAX_QUEUED_REQUEST_BYTES
    {
        *data = Bytes::new();
    }
    entry
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (first, end) = self.bounds(range);
        self.read_async(first, end, usize::MAX).await
    }

    /// Returns the entries to apply. openraft queues them without a limit in bytes, so large requests come without their
    /// data. [`LogStore::load_data`] adds it when they are applied.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let ((mut next, end), mut queued) = (self.bounds(range), Vec::new());
        while next < end {
            match self.read_async(next, end, APPEND_LIMIT_BYTES).await {
                Ok(entries) if entries.is_empty() => break,
                Ok(entries) => {
                    next += entries.len() as u64;
                    queued.extend(entries.into_iter().map(without_large_data).map(Ok));
                }
                Err(error) => return stream::iter(vec![Err(error)]),
            }
        }
        stream::iter(queued)
    }

    /// Returns the vote with which openraft starts. It is never committed, so the member starts without a leader.
    ///
    /// Otherwise a former leader would campaign before it knows its peers' logs. A follower would grant that leader a
    /// new lease, which delays the first election after a restart of all members.
    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.wal.state().and_then(|state| types::vote(state.term, state.vote, false)))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let first = start + 1;
        match self.read_async(first, end + 1, APPEND_LIMIT_BYTES).await {
            // The entries were purged, which can happen if a replication task outlives this member's leadership. Return
            // no entries, because openraft treats any storage error as fatal. The task then notices the new leader and
            // exits.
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
        // openraft saves a vote a second time when its candidate has won, to set the `committed` flag. Don't wait for
        // that fsync. Losing the flag in a crash is safe, because the member still can't vote for anyone else in this
        // term.
        let is_same_vote = (before.term, before.vote) == (state.term, state.vote);
        debug_assert!(
            state.term > before.term || is_same_vote || vote.committed,
            "a member gives one vote in each term: {before:?}, then {state:?}"
        );
        let (done, saved) = completion();
        self.wal.save_state(state, done).await.map_err(io::Error::other)?;
        if !is_same_vote {
            saved.await?;
            self.vote_synced.send_replace(Instant::now());
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.wal.save_commit_lazily(types::position(&committed).index);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let commit = self.wal.commit_index();
        if commit == 0 {
            return Ok(None);
        }
        if commit <= self.wal.purged().index {
            return Ok(types::log_id(self.wal.purged()));
        }
        Ok(self.read_async(commit, commit + 1, usize::MAX).await?.first().map(RaftEntry::log_id))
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
        mark!("raft: conflicting entries are truncated");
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
                // Nothing awaits a purge. An error here means that the WAL has failed, which stops the process.
                if let Err(error) = result {
                    tracing::error!(%position, %error, "failed to purge the WAL");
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
        EntryPayload::Membership(membership) => (EntryKind::ConfChangeV2, convert::encode(&membership)),
    };
    wal::Entry { kind, position, data }
}

pub(crate) fn from_wal(entry: wal::Entry) -> io::Result<Entry> {
    let payload = match entry.kind {
        EntryKind::Normal if entry.data.is_empty() => EntryPayload::Blank,
        EntryKind::Normal => EntryPayload::Normal(Proposal(entry.data)),
        EntryKind::ConfChange | EntryKind::ConfChangeV2 => {
            EntryPayload::Membership(convert::decode(&entry.data).map_err(io::Error::other)?)
        }
    };
    let log_id = types::log_id(entry.position).ok_or_else(|| io::Error::other("an entry of the log has index 0"))?;
    Ok(Entry { log_id, payload })
}

/// Runs openraft's storage test suite against the real WAL and store.
///
/// The suite needs two adapters. It starts logs after index 0, but the WAL allows no gaps, so `PaddedLog` fills them.
/// It also installs the result of `build_snapshot`, which normally has no files, so `CheckpointingMachine` adds them.
#[cfg(test)]
mod tests {
    use std::fmt::Debug;
    use std::io;
    use std::ops::RangeBounds;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::Stream;
    use openraft::entry::RaftEntry;
    use openraft::storage::{
        EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine,
    };
    use openraft::testing::log::{StoreBuilder, Suite};
    use openraft::vote::leader_id_std::CommittedLeaderId;
    use openraft::{OptionalSend, StorageError};
    use quorate_store::{self as store, Store};
    use quorate_telemetry::capture::Capture;
    use quorate_wal::{self as wal, Wal};
    use tempfile::TempDir;

    use super::LogStore;
    use crate::storage::checkpoint::{Builder, Snapshot, SnapshotDir, SnapshotMeta};
    use crate::storage::state_machine::StateMachine;
    use crate::types::{Entry, LogId, StoredMembership, TypeConfig, Vote};

    #[tokio::test]
    async fn storage_passes_openraft_test_suite() {
        let capture = Capture::start();
        Suite::test_all(RealStorage).await.unwrap();
        let lines = capture.lines();
        let line = r#"{"level":"info","msg":"applied snapshot","current-applied-index":"#;
        assert!(lines.iter().any(|logged| logged.starts_with(line)), "{lines:?}");
    }

    #[tokio::test]
    async fn reading_purged_entries_for_replication_returns_empty() {
        let (_dir, PaddedLog { mut log, .. }, _machine) = RealStorage.build().await.unwrap();
        log.purge(LogId::new(CommittedLeaderId::new(3), 350)).await.unwrap();
        assert!(log.limited_get_log_entries(251, 300).await.unwrap().is_empty());
    }

    struct RealStorage;

    impl StoreBuilder<TypeConfig, PaddedLog, CheckpointingMachine, TempDir> for RealStorage {
        async fn build(&self) -> Result<(TempDir, PaddedLog, CheckpointingMachine), StorageError<TypeConfig>> {
            let dir = tempfile::tempdir().unwrap();
            // Uses small segments. Otherwise, most of the time would go into reserving 64 MB for each of the suite's
            // logs.
            let options = wal::Options { segment_bytes: 1 << 20, ..wal::Options::default() };
            let metadata = wal::Metadata { node_id: 1, cluster_id: 1 };
            let wal = Wal::create(&dir.path().join("wal"), metadata, options).unwrap();
            let (_, writer) = Store::open(&dir.path().join("store"), store::Options::default()).unwrap();
            let machine = crate::testing::state_machine(writer, dir.path().to_owned());
            Ok((dir, PaddedLog { log: LogStore::new(wal), first: Arc::default() }, CheckpointingMachine(machine)))
        }
    }

    /// A Raft log that can start at any index, padded with hidden blank entries.
    #[derive(Clone)]
    struct PaddedLog {
        log: LogStore,
        first: Arc<AtomicU64>,
    }

    impl PaddedLog {
        fn hides(&self, id: &LogId) -> bool {
            id.index < self.first.load(Ordering::Relaxed)
        }
    }

    impl RaftLogReader<TypeConfig> for PaddedLog {
        async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
        where
            RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
        {
            let mut entries = self.log.try_get_log_entries(range).await?;
            entries.retain(|entry| !self.hides(&entry.log_id));
            Ok(entries)
        }

        async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
            // The suite tests `leader_bounded_stream`, which needs the flag. Neither openraft nor this crate calls it.
            let committed = self.log.wal.state().is_some_and(|state| state.vote_committed);
            Ok(self.log.read_vote().await?.map(|vote| Vote { committed, ..vote }))
        }

        async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
            self.log.limited_get_log_entries(start, end).await
        }
    }

    impl RaftLogStorage<TypeConfig> for PaddedLog {
        type LogReader = Self;

        async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
            let mut state = self.log.get_log_state().await?;
            state.last_log_id = state.last_log_id.filter(|last| !self.hides(last));
            state.last_purged_log_id = state.last_purged_log_id.filter(|purged| !self.hides(purged));
            Ok(state)
        }

        async fn get_log_reader(&mut self) -> Self {
            self.clone()
        }

        async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
            self.log.save_vote(vote).await
        }

        async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
            self.log.save_committed(committed).await
        }

        async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
            self.log.read_committed().await
        }

        async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
        where
            I: IntoIterator<Item = Entry> + OptionalSend,
            I::IntoIter: OptionalSend,
        {
            let entries: Vec<Entry> = entries.into_iter().collect();
            let empty = self.log.get_log_state().await?.last_log_id.is_none();
            let (term, first) =
                entries.first().map_or((0, 0), |entry| (entry.log_id.leader_id.term, entry.log_id.index));
            if empty && first > 0 {
                self.first.store(first, Ordering::Relaxed);
                // Pad with the first entry's term, which the suite expects when it purges the skipped indexes.
                let before = (0..first).map(|index| Entry::new_blank(LogId::new(CommittedLeaderId::new(term), index)));
                self.log.append(before.collect::<Vec<_>>(), IOFlushed::noop()).await?;
            }
            self.log.append(entries, callback).await
        }

        async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
            self.log.truncate_after(last).await
        }

        async fn purge(&mut self, through: LogId) -> io::Result<()> {
            if through.index + 1 >= self.first.load(Ordering::Relaxed) {
                // This purge removes all padding entries.
                self.first.store(0, Ordering::Relaxed);
            }
            self.log.purge(through).await
        }
    }

    /// A state machine whose `build_snapshot` returns files.
    struct CheckpointingMachine(StateMachine);

    struct FileBuilder(Builder);

    impl RaftSnapshotBuilder<TypeConfig> for FileBuilder {
        type SnapshotData = SnapshotDir;

        async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
            self.0.build_snapshot().await?;
            self.0.checkpoint().await
        }
    }

    impl RaftStateMachine<TypeConfig> for CheckpointingMachine {
        type SnapshotData = SnapshotDir;
        type SnapshotBuilder = FileBuilder;

        async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
            self.0.applied_state().await
        }

        async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
        where
            Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
        {
            self.0.apply(entries).await
        }

        async fn get_snapshot_builder(&mut self) -> FileBuilder {
            FileBuilder(self.0.try_create_snapshot_builder(true).await.unwrap())
        }

        async fn install_snapshot(&mut self, meta: &SnapshotMeta, dir: SnapshotDir) -> io::Result<()> {
            dir.prepare(self.0.store().clone()).await.map_err(io::Error::other)?;
            self.0.install_snapshot(meta, dir).await
        }

        async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
            self.0.get_current_snapshot().await
        }
    }
}
