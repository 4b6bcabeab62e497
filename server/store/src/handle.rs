//! The handle for reading the store.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_machine::disk::Disk;
use quorate_machine::full_disk::CompactionSpace;
use quorate_machine::pacing::Pacer;
use quorate_policy::Rule;
use quorate_proto::membershippb::Attributes;
use quorate_proto::policy::QuotaStatus;
use quorate_proto::served::etcdserverpb::response_op::Response;
use quorate_proto::served::etcdserverpb::{self as pb};
use quorate_proto::timeline::Timeline;

use super::apply::Writer;
use super::auth::{AuthStore, Tokens};
use super::backend::{Backend, Family};
use super::cluster::Downgrade;
use super::error::Error;
use super::index_log::LogWriter;
use super::integrity::checksums::{Checksum, Checksums};
use super::integrity::corruption::CorruptionTracker;
use super::kv::compactor::Compactor;
use super::kv::hash::HashKv;
use super::kv::read::streamed::{self, Streamed};
use super::lease::{LeaseKeys, LeaseView};
use super::observer::Observer;
use super::options::Options;
use super::policy::Policy;
use super::shared::Shared;
use super::size::Size;
use super::snapshot::store_dir::StoreDir;
use super::state::meta;
use super::watch::Hub;
use super::{kv, open, partial};

/// Gives read access to the store. Clones are cheap and refer to the same store.
///
/// Methods that read keys, leases, quotas or files can wait for the disk. On the async runtime, call their `try_`
/// variants, and use a blocking thread if those return `None`.
#[derive(Clone)]
pub struct Store {
    pub(super) shared: Arc<Shared>,
    pub(super) hub: Hub,
}

impl Store {
    /// Opens the store in `dir`, or creates it if `dir` doesn't exist. `dir` may also be a copy made by
    /// [`Store::checkpoint`]. Builds the index from the index log and the rows after it.
    ///
    /// After a crash, the applied position may be older than before. The caller must then apply the log entries after
    /// it again.
    pub fn open(dir: &Path, options: Options) -> Result<(Self, Writer), Error> {
        let store_dir = StoreDir::open(options.engine.disk(), dir)?;
        let backend = options.engine.open(&store_dir.db_path(), &options)?;
        Self::start(backend, options, Some(store_dir))
    }

    /// Returns the store's file system. Checkpoints must be created on it.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.shared.options.engine.disk()
    }

    /// Returns the position of the last snapshot installed from another member, if any.
    pub fn installed_snapshot(&self) -> Result<Option<Position>, Error> {
        self.shared.dir.as_ref().map_or(Ok(None), |store_dir| store_dir.lock().installed_snapshot())
    }

    /// Opens a store on another backend, such as [`super::backend::MemoryBackend`].
    pub fn open_on(backend: Arc<dyn Backend>, options: Options) -> Result<(Self, Writer), Error> {
        Self::start(backend, options, None)
    }

    fn start(
        backend: Arc<dyn Backend>,
        options: Options,
        store_dir: Option<StoreDir>,
    ) -> Result<(Self, Writer), Error> {
        let log_dir = store_dir.as_ref().and_then(StoreDir::index_log);
        options.corruption.set_index_log(log_dir.clone());
        let (state, log) = open::restore_from_log(backend, &options, log_dir.as_ref())?;
        partial::remove(&*state.backend)?;
        let checksums = Checksums::restore(&*state.backend, state.applied.index)?;
        let shared = Shared::new(state, checksums, options, store_dir);
        let hub = Hub::new(shared.options.watch.clone(), shared.revision());
        let compactor =
            Compactor::start(shared.clone(), LogWriter::new(log_dir, log)).map_err(Error::file("compaction thread"))?;
        compactor.wake();
        Ok((Self { shared: shared.clone(), hub: hub.clone() }, Writer::new(shared, hub, compactor)))
    }

    /// Serves a range request. The response header has the current revision.
    pub fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        self.shared.notify(|observer| observer.on_ranges(1));
        kv::range(&self.shared, request)
    }

    /// Like [`Store::range`], but returns `None` unless the request is valid, and its few rows are in memory.
    pub fn try_range(&self, request: &pb::RangeRequest) -> Option<pb::RangeResponse> {
        let response = kv::try_range(&self.shared, request)?;
        self.shared.notify(|observer| observer.on_ranges(1));
        Some(response)
    }

    /// Like [`Store::range`], but leaves the pairs in a snapshot, unless it returns only keys or sorts by value.
    pub fn stream_range(&self, request: &pb::RangeRequest) -> Result<Streamed<pb::RangeResponse>, Error> {
        self.shared.notify(|observer| observer.on_ranges(1));
        streamed::range(&self.shared, request)
    }

    /// Sets the observer to which the store reports its work. Only the first call has an effect.
    pub fn set_observer(&self, observer: Arc<dyn Observer>) {
        self.shared.set_observer(observer);
    }

    /// Serves a read-only transaction at a single revision. Rejects a transaction that would write.
    pub fn read_txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        let response = kv::read_txn(&self.shared, request)?;
        self.shared.notify(|observer| observer.on_ranges(count_ranges(&response)));
        Ok(response)
    }

    /// Like [`Store::read_txn`], with each range as in [`Store::stream_range`].
    pub fn stream_txn(&self, request: &pb::TxnRequest) -> Result<Streamed<pb::TxnResponse>, Error> {
        let (response, stored) = kv::stream_txn(&self.shared, request)?;
        self.shared.notify(|observer| observer.on_ranges(count_ranges(&response)));
        Ok((response, stored))
    }

    /// Returns the revision of the last write. An empty store is at revision 1.
    pub fn revision(&self) -> i64 {
        self.shared.revision()
    }

    /// Returns the revision below which reads are rejected. -1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.shared.compacted()
    }

    /// Returns the position of the last applied entry. Never blocks on the writer, because heartbeat responses include
    /// it.
    pub fn applied(&self) -> Position {
        self.shared.applied()
    }

    /// Returns the highest applied index that is known to have been fsynced to the WAL.
    pub fn wal_synced_index(&self) -> Result<u64, Error> {
        let (backend, applied) = {
            let state = self.shared.read();
            (state.backend.clone(), state.applied.index)
        };
        let row = backend.get(Family::Meta, meta::LOGGED.as_bytes())?;
        let pair = row.map(|row| meta::decode_pair(meta::LOGGED, &row)).transpose()?;
        // Use the stored WAL index only if it was written together with the current applied index. After a downgrade,
        // an older release may have applied more entries without updating it.
        let known = pair.filter(|(last, _)| *last as u64 == applied);
        Ok(known.map_or(applied, |(_, logged)| logged as u64))
    }

    /// Returns the current membership, in `raft`'s encoding, and the position of its log entry.
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.shared.applied.lock().membership.clone()
    }

    /// Makes all applied entries durable, and returns the position of the last one. After a crash, only later entries
    /// must be applied again.
    pub fn flush(&self) -> Result<Position, Error> {
        let (backend, applied) = {
            let state = self.shared.read();
            (state.backend.clone(), state.applied)
        };
        backend.flush()?;
        let mut flushed = self.shared.flushed.lock();
        *flushed = applied.max(*flushed);
        Ok(*flushed)
    }

    /// Returns the memory that [`Store::flush`] would free.
    pub fn unflushed_bytes(&self) -> u64 {
        let backend = self.shared.read().backend.clone();
        backend.unflushed_bytes()
    }

    /// Returns the bytes written since the start, or since the last installed snapshot.
    pub fn written_bytes(&self) -> u64 {
        self.shared.read().backend.written_bytes()
    }

    /// Returns whether there is probably enough free space for [`Store::flush`]. After a flush hits ENOSPC, the store
    /// rejects writes until it is reopened.
    pub fn has_space_to_flush(&self) -> bool {
        let backend = self.shared.read().backend.clone();
        backend.has_space_to_flush()
    }

    /// Returns a position up to which the applied entries are known to be durable.
    pub fn flushed(&self) -> Position {
        *self.shared.flushed.lock()
    }

    /// Returns etcd's HashKV of the history up to `revision`. 0 means the current revision.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        self.paced_hash_kv(revision, false)
    }

    /// Like [`Store::hash_kv`], but with `is_paced` it slows down while the WAL is slow. That can take minutes.
    pub fn paced_hash_kv(&self, revision: i64, is_paced: bool) -> Result<HashKv, Error> {
        let pacer = is_paced.then(|| Pacer::for_scan("hash").for_at_most(kv::hash::MAX_PACED_TIME));
        self.observe_hash(true, || kv::hash::hash_kv(&self.shared, revision, pacer))
    }

    /// Returns the hashes of the last compactions, newest first. Empty unless [`Options::compaction_hashes`] is set.
    pub fn compaction_hashes(&self) -> Vec<HashKv> {
        self.shared.compaction_hashes.lock().iter().rev().copied().collect()
    }

    /// Returns the term of an applied entry, even if it was purged from the Raft log. `None` if the entry isn't
    /// applied, or if its term isn't known.
    pub fn term_of(&self, index: u64) -> Option<u64> {
        let applied = self.shared.applied.lock();
        applied.terms.at(index).filter(|_| index <= applied.position.index)
    }

    /// Returns a running checksum of this member's key writes, which members compare to detect diverged data. `None` if
    /// it isn't comparable yet, because this member shares no starting value with the others, as after a restore.
    pub fn checksum(&self) -> Option<Checksum> {
        let checksums = self.shared.checksums.lock();
        checksums.has_lineage().then(|| checksums.last())
    }

    /// Returns this member's data checksum at the Raft index of the leader's checksum, so that the caller can compare
    /// the two. `None` if that index isn't applied yet or is too old.
    pub fn compare_checksum(&self, leader: Checksum) -> Option<Checksum> {
        self.shared.checksums.lock().compare(leader)
    }

    /// Makes this member's data checksum the cluster's new baseline. Followers adopt it regardless of their data, so
    /// only later divergence is detected. Only the leader may call this. `lineage` identifies the baseline and must be
    /// unique in the cluster.
    pub fn start_checksum_lineage(&self, lineage: u64) {
        self.shared.checksums.lock().start_lineage(lineage);
    }

    /// Returns a hash of all rows that log entries write: keys, leases, members, alarms, users and roles.
    pub fn hash(&self) -> Result<u32, Error> {
        self.observe_hash(false, || self.shared.with_snapshot(kv::hash::hash))
    }

    fn observe_hash<T>(&self, up_to_revision: bool, hash: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let hashed = hash();
        self.shared.notify(|observer| observer.on_hash(up_to_revision, started.elapsed()));
        hashed
    }

    pub fn size(&self) -> Size {
        self.shared.size()
    }

    /// Returns the raised alarms, ordered by kind and member.
    pub fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.shared.alarms().list(pb::AlarmType::None as i32)
    }

    /// Returns the IDs of all leases in ascending order.
    pub fn leases(&self) -> Vec<i64> {
        self.shared.read().leases.ids()
    }

    pub fn lease(&self, id: i64) -> Option<LeaseView> {
        self.shared.read().leases.view(id)
    }

    /// Reads a lease's keys without copying them, as there may be millions. `read` must not use the store.
    pub fn with_lease_keys<T>(&self, id: i64, read: impl FnOnce(LeaseKeys<'_>) -> T) -> T {
        read(self.shared.read().leases.keys(id))
    }

    /// Like [`Store::with_lease_keys`], but returns `None` if the store is locked or the lease has many keys.
    pub fn try_with_lease_keys<T>(&self, id: i64, read: impl FnOnce(LeaseKeys<'_>) -> T) -> Option<T> {
        let state = self.shared.try_read()?;
        let keys = state.leases.keys(id);
        (keys.len() <= kv::MAX_INLINE_KEYS).then(|| read(keys))
    }

    /// Returns all leases without their keys, in ascending order of their IDs.
    pub fn lease_ttls(&self) -> Vec<LeaseView> {
        let mut leases = self.shared.read().leases.ttls();
        leases.sort_unstable_by_key(|lease| lease.id);
        leases
    }

    /// Returns a lease without its keys.
    pub fn lease_ttl(&self, id: i64) -> Option<LeaseView> {
        self.shared.read().leases.ttl(id)
    }

    /// Returns the name and the client URLs of each member, by member ID.
    pub fn member_attributes(&self) -> Vec<(u64, Attributes)> {
        self.shared.cluster().attributes.iter().map(|(id, attributes)| (*id, attributes.clone())).collect()
    }

    /// Returns true if an applied entry has removed member `id`. Never blocks on the writer, because vote requests
    /// depend on it.
    pub fn is_removed_member(&self, id: u64) -> bool {
        self.shared.cluster().removed.contains(&id)
    }

    pub fn cluster_version(&self) -> Option<String> {
        self.shared.cluster().version.clone()
    }

    /// Returns the downgrade in progress, if there is one.
    pub fn downgrade(&self) -> Option<Downgrade> {
        self.shared.cluster().downgrade.clone()
    }

    /// Returns `None` if the cluster began on etcd or on release 0.2.0, and hasn't been recovered since.
    pub fn timeline(&self) -> Option<Timeline> {
        self.shared.cluster().timeline.clone()
    }

    /// Waits until the compactor has removed the rows of the compaction at `revision`. Returns an error if a file of
    /// the store is corrupt, because the compaction then can't finish.
    pub async fn wait_compaction(&self, revision: i64) -> Result<(), Error> {
        let mut finished = self.shared.finished.subscribe();
        tokio::select! {
            biased;
            // The wait can't fail, because `self` holds the sender.
            _ = finished.wait_for(|finished| *finished >= revision) => Ok(()),
            corruption = self.corruption().wait() => Err(Error::Corrupt(corruption)),
        }
    }

    /// Makes the compactor skip its pauses, and waits until the last compaction has finished or failed.
    pub async fn hurry_compaction(&self) -> Result<(), Error> {
        let (revision, mut failed) = (self.compact_revision(), self.shared.failed_compaction.subscribe());
        tokio::select! {
            biased;
            finished = self.wait_compaction(revision) => finished,
            Ok(failure) = failed.wait_for(|(failed, _)| *failed >= revision) => {
                Err(Error::Dir(format!("cannot remove compacted rows: {}", failure.1)))
            }
        }
    }

    /// Returns the tracker of corruption in this store's files.
    pub fn corruption(&self) -> &CorruptionTracker {
        &self.shared.options.corruption
    }

    /// Returns true if the store can be written to. After some failures, RocksDB rejects all writes until it is opened
    /// again.
    pub fn is_writable(&self) -> bool {
        let backend = self.shared.read().backend.clone();
        backend.wait_writable().is_ok()
    }

    /// Returns true if a RocksDB flush or compaction has failed since the store was opened. After such a failure,
    /// RocksDB skips every compaction whose input files are larger than the free disk space.
    pub fn has_background_errors(&self) -> bool {
        let backend = self.shared.read().backend.clone();
        backend.has_background_errors()
    }

    pub fn compaction_space(&self) -> CompactionSpace {
        let backend = self.shared.read().backend.clone();
        backend.compaction_space()
    }

    /// Returns the users and roles as of the last applied entry.
    pub fn auth(&self) -> Arc<AuthStore> {
        self.shared.auth()
    }

    /// Subscribes to changes of [`Store::auth`].
    pub fn auth_changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.shared.auth_changed.subscribe()
    }

    /// Returns the policy as of the last applied entry. Never blocks on the writer.
    pub fn policy(&self) -> Arc<Policy> {
        self.shared.policy()
    }

    /// Returns the prefix quotas with their usage, ordered by prefix.
    pub fn quotas(&self) -> Vec<QuotaStatus> {
        self.shared.read().quotas.statuses()
    }

    /// Like [`Store::quotas`], with all maxima.
    pub fn quota_rules(&self) -> Vec<Rule> {
        self.shared.read().quotas.rules()
    }

    /// Returns the prefix, name, usage and value of the fullest maxima, unless the store is locked.
    pub fn try_fullest_quotas(&self, count: usize) -> Option<Vec<(Bytes, &'static str, u64, u64)>> {
        Some(self.shared.try_read()?.quotas.fullest(count))
    }

    pub fn tokens(&self) -> &Tokens {
        &self.shared.tokens
    }

    /// Returns the hub that publishes events to watchers.
    pub fn watch(&self) -> &Hub {
        &self.hub
    }

    /// Returns the current number of keys in a range, unless a large write keeps the store locked.
    pub fn try_count(&self, key: &[u8], range_end: &[u8]) -> Option<usize> {
        let range = kv::index::KeyRange::new(key, range_end);
        Some(self.shared.try_read()?.index.count(&range))
    }

    /// Returns the number of keys that exist at the current revision.
    pub fn key_count(&self) -> usize {
        self.shared.applied.lock().key_count
    }
}

/// Counts the range responses in a transaction response, including nested ones.
fn count_ranges(response: &pb::TxnResponse) -> u64 {
    let count = |op: &pb::ResponseOp| match &op.response {
        Some(Response::ResponseRange(_)) => 1,
        Some(Response::ResponseTxn(nested)) => count_ranges(nested),
        _ => 0,
    };
    response.responses.iter().map(count).sum()
}
