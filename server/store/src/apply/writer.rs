//! The store's single writer. It applies committed Raft entries, and stores the applied index (etcd's consistent index)
//! atomically with their changes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_format::position::Position;
use quorate_proto::served::etcdserverpb as pb;

use super::cluster::remove_members;
use super::dispatch::dispatch;
use super::execution::Execution;
use super::{Entry, Outcome, Payload, Response, Rules, policy, timeline};
use crate::Store;
use crate::error::{Error, RequestError};
use crate::kv::compactor::Compactor;
use crate::mixed::{self, MixedRow};
use crate::observer::OpCounts;
use crate::operation::Operation;
use crate::policy::refusal_log::RefusalLog;
use crate::shared::Shared;
use crate::snapshot::replace::{self, PreparedSnapshot};
use crate::state::{State, meta};
use crate::watch::{Frame, Hub};

/// A write batch ends with the entry that reaches this size. Small entries can write many bytes: a put may keep a large
/// value, and a delete may cover many keys.
const WRITE_BATCH_BYTES: usize = 4 << 20;
/// The index log lags by at most this fraction of its minimum size, which a start reads with the values.
const INDEX_LOG_LAG_DIVISOR: usize = 4;

/// The only writer of a store. Dropping it stops the store's background work, but reads still work.
pub struct Writer {
    shared: Arc<Shared>,
    hub: Hub,
    compactor: Compactor,
    /// Written since the compactor was last woken.
    unlogged_bytes: usize,
    refusal_log: RefusalLog,
    mixed_rows: Vec<MixedRow>,
    /// Returns the index of the last entry that is fsynced to the WAL.
    logged: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// What is left to do after a batch's rows are written.
struct WrittenBatch {
    frames: Vec<Arc<Frame>>,
    counts: OpCounts,
    bytes: usize,
    /// The rejected requests, for [`log_failures`].
    failed: Vec<(usize, Operation, Duration)>,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, hub: Hub, compactor: Compactor) -> Self {
        Self {
            shared,
            hub,
            compactor,
            unlogged_bytes: 0,
            refusal_log: RefusalLog::default(),
            mixed_rows: Vec::new(),
            logged: Box::new(|| u64::MAX),
        }
    }

    /// Sets the callback that returns the last Raft index fsynced to this member's WAL. The store may apply an entry
    /// before that fsync, because the other members can form a quorum and commit it. Without a callback, all applied
    /// entries count as fsynced.
    pub fn set_wal_index_source(&mut self, logged: impl Fn() -> u64 + Send + Sync + 'static) {
        self.logged = Box::new(logged);
    }

    /// Sets the rules for the following entries. They aren't persisted.
    pub fn set_rules(&mut self, rules: Rules) {
        *self.shared.rules.lock() = rules;
    }

    /// Sets rows that are written together with the next entry.
    pub fn set_mixed_rows(&mut self, rows: Vec<MixedRow>) {
        self.mixed_rows = rows;
    }

    /// Returns a handle for reading.
    pub fn store(&self) -> Store {
        Store { shared: self.shared.clone(), hub: self.hub.clone() }
    }

    /// Applies committed entries in order and returns one outcome per entry. Rows, applied position and membership
    /// become readable and durable together, and readers never see a part of a revision. The position of every entry
    /// must be after the applied one.
    ///
    /// After an error, reads of keys see the last stored batch, and writes fail until the store is reopened.
    pub fn apply(&mut self, entries: Vec<Entry>) -> Result<Vec<Outcome>, Error> {
        check_order(self.shared.applied(), &entries)?;
        let mut outcomes = Vec::with_capacity(entries.len());
        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            self.apply_batch(&mut entries, &mut outcomes).inspect_err(|error| self.shared.restart_if_full(error))?;
        }
        Ok(outcomes)
    }

    /// Applies as many of `entries` as fit into one write batch, and appends their outcomes.
    fn apply_batch(&mut self, entries: impl Iterator<Item = Entry>, outcomes: &mut Vec<Outcome>) -> Result<(), Error> {
        let guard = self.shared.lock_writer()?;
        let mut state = self.shared.write();
        let (stored, compacted_before) = (state.progress(), state.compacted);
        let mixed_rows = std::mem::take(&mut self.mixed_rows);
        let WrittenBatch { frames, counts, bytes, failed } =
            self.write_batch(&mut state, entries, mixed_rows, outcomes).inspect_err(|_| state.abandon_batch(stored))?;
        self.shared.publish(&state);
        let (compacts, revision) = (state.compacted != compacted_before, state.revision);
        drop(state);
        self.shared.notify(|observer| observer.on_batch(&counts));
        if !frames.is_empty() {
            self.hub.publish(frames);
        }
        if compacts {
            // A forced recovery skips revisions.
            self.hub.reset(revision);
        }
        debug_assert!(self.hub.revision() >= self.shared.revision(), "watchers learn of a write before its client");
        self.unlogged_bytes += bytes;
        if compacts || self.unlogged_bytes >= self.shared.options.index_log_min_bytes / INDEX_LOG_LAG_DIVISOR {
            self.unlogged_bytes = 0;
            self.compactor.wake();
        }
        drop(guard);
        log_failures(&failed, outcomes, &mut self.refusal_log);
        Ok(())
    }

    /// Executes the entries of one batch, and writes their rows.
    fn write_batch(
        &self,
        state: &mut State,
        entries: impl Iterator<Item = Entry>,
        mixed_rows: Vec<MixedRow>,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<WrittenBatch, Error> {
        let (revision_before, mut skipped_from) = (state.revision, None);
        let mut is_new_term = false;
        let mut execution = Execution::new(state, &self.hub, *self.shared.rules.lock(), &self.shared.options);
        execution.batch.others.extend(mixed_rows.into_iter().map(mixed::encode));
        let mut failed = Vec::new();
        for Entry { position, payload } in entries {
            execution.index = position.index;
            execution.is_awaited = self.shared.awaited.contains(payload.request_id());
            execution.is_exempt = matches!(payload, Payload::ExemptRequest(_));
            outcomes.push(match payload {
                Payload::Blank => Ok(Response::Empty),
                Payload::Request(request) | Payload::ExemptRequest(request) => {
                    let (operation, started) = (Operation::from_request(&request), Instant::now());
                    let outcome = execute(&mut execution, operation, *request)?;
                    let (success, took) = (is_success(&outcome), started.elapsed());
                    self.shared.notify(|observer| observer.on_request(operation, success, took));
                    if !success {
                        failed.push((outcomes.len(), operation, took));
                    }
                    outcome
                }
                Payload::Policy(update) => policy::update(&mut execution, *update),
                Payload::ForcedRecovery(forced) => {
                    skipped_from = (!forced.keeps_revision).then_some(execution.state.revision);
                    timeline::begin_after_force(&mut execution, forced)?;
                    Ok(Response::Empty)
                }
                Payload::Membership { data, removed } => {
                    execution.state.membership = Some((position, data));
                    execution.write_membership();
                    remove_members(&mut execution, &removed);
                    Ok(Response::Empty)
                }
            });
            execution.finish_entry();
            execution.state.applied = position;
            is_new_term |= execution.state.terms.add(position);
            if execution.bytes >= WRITE_BATCH_BYTES || execution.is_partly_stored() || skipped_from.is_some() {
                break;
            }
        }
        if is_new_term {
            let terms = execution.state.terms.encode();
            execution.write_meta(meta::TERMS, Some(terms));
        }
        self.write_progress(&mut execution);
        let Execution { batch, frames, counts, bytes, .. } = execution;
        debug_assert!(
            frames.iter().map(|frame| frame.revision).eq(revision_before + 1..=skipped_from.unwrap_or(state.revision)),
            "each new revision is published once and completely"
        );
        state.backend.write(batch)?;
        Ok(WrittenBatch { frames, counts, bytes, failed })
    }

    /// Adds the rows that every batch ends with.
    fn write_progress(&self, execution: &mut Execution<'_>) {
        let applied = execution.state.position_row();
        execution.write_meta(meta::APPLIED, Some(applied));
        let last = execution.state.applied.index;
        execution.write_meta(meta::LOGGED, Some(meta::encode_pair(last as i64, (self.logged)().min(last) as i64)));
        let checksum = {
            let mut checksums = self.shared.checksums.lock();
            execution.checksums.iter().for_each(|(index, rows)| checksums.add(*index, *rows));
            checksums.last()
        };
        execution.write_meta(meta::CHECKSUM, Some(meta::encode_checksum(checksum)));
    }

    /// Installs a prepared snapshot from another member. Its directory is renamed, not copied, so it must be on the
    /// same file system. All handles switch to the new data, and watchers receive the events that they missed.
    pub fn install_snapshot(&mut self, prepared: PreparedSnapshot) -> Result<(), Error> {
        // On a full disk, the member exits instead of waiting for space. The next start deletes the superseded database.
        replace::replace(&self.shared, prepared)?;
        self.hub.reset(self.shared.revision());
        self.compactor.wake();
        Ok(())
    }
}

fn execute(
    execution: &mut Execution<'_>,
    operation: Operation,
    request: pb::InternalRaftRequest,
) -> Result<Outcome, Error> {
    let (operations_before, was_awaited) = (execution.counts.operations(), execution.is_awaited);
    let outcome = match dispatch(execution, request) {
        Ok(response) if execution.is_awaited => Ok(response),
        Ok(_) if was_awaited => Ok(Response::NoMemory),
        Ok(_) => Ok(Response::Empty),
        Err(Error::Rejected(refusal)) => Err(refusal),
        Err(failure) => return Err(failure),
    };
    let operations = execution.counts.operations() - operations_before;
    if matches!(operation, Operation::Txn | Operation::LeaseRevoke) && operations > 1 {
        execution.counts.txns += 1;
    }
    Ok(outcome)
}

/// Returns true if a request counts as successful in metrics and logs. As in etcd, that includes `ErrCompacted`.
fn is_success(outcome: &Outcome) -> bool {
    matches!(outcome, Ok(_) | Err(RequestError::Compacted))
}

/// Logs the rejected requests, which `failed` identifies by their index in `outcomes`. Logging can block, so the caller
/// must not hold a lock.
fn log_failures(failed: &[(usize, Operation, Duration)], outcomes: &[Outcome], refusals: &mut RefusalLog) {
    for (index, operation, took) in failed {
        match &outcomes[*index] {
            Ok(_) | Err(RequestError::TooManyLeases(_)) => {}
            Err(RequestError::QuotaExceeded(refusal)) => refusals.log(refusal),
            Err(error) => {
                tracing::warn!(?took, request = operation.name(), response = "", %error, "failed to apply request");
            }
        }
    }
}

fn check_order(mut applied: Position, batch: &[Entry]) -> Result<(), Error> {
    for &Entry { position, .. } in batch {
        if position.index <= applied.index || position.term < applied.term {
            return Err(Error::OutOfOrder { entry: position, applied });
        }
        applied = position;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::thread;

    use quorate_proto::served::etcdserverpb as pb;

    use super::*;
    use crate::Options;
    use crate::backend::{Family, MemoryBackend, View};

    fn open(memory: &MemoryBackend, compaction_hashes: bool) -> (Store, Writer) {
        let options = Options {
            compaction_batch_rows: 3,
            compaction_pause: Duration::from_micros(1),
            compaction_hashes,
            ..Options::default()
        };
        Store::open_on(Arc::new(memory.clone()), options).unwrap()
    }

    fn apply((store, writer): &mut (Store, Writer), request: pb::InternalRaftRequest) {
        let position = Position::new(2, store.applied().index + 1);
        writer
            .apply(vec![Entry { position, payload: Payload::Request(Box::new(request)) }])
            .unwrap()
            .remove(0)
            .unwrap();
    }

    fn put(value: impl ToString) -> pb::InternalRaftRequest {
        let put = pb::PutRequest { key: "key".into(), value: value.to_string().into(), ..Default::default() };
        pb::InternalRaftRequest { put: Some(put), ..Default::default() }
    }

    fn get() -> pb::RangeRequest {
        pb::RangeRequest { key: "key".into(), ..Default::default() }
    }

    fn compact(revision: i64) -> pb::InternalRaftRequest {
        pb::InternalRaftRequest {
            compaction: Some(pb::CompactionRequest { revision, physical: false }),
            ..Default::default()
        }
    }

    async fn compacted(store: &Store, revision: i64) {
        tokio::time::timeout(Duration::from_secs(30), store.wait_compaction(revision)).await.unwrap().unwrap();
    }

    fn rows(memory: &MemoryBackend) -> usize {
        let mut rows = 0;
        let mut count = |_: &[u8], _: &[u8]| {
            rows += 1;
            ControlFlow::Continue(())
        };
        memory.scan(Family::Key, &[], None, &mut count).unwrap();
        rows
    }

    /// Returns a store that has applied a compaction, but has removed no rows.
    fn interrupt_compaction(memory: &MemoryBackend, compaction_hashes: bool, puts: u32, revision: i64) -> Store {
        let mut opened = open(memory, compaction_hashes);
        (0..puts).for_each(|value| apply(&mut opened, put(value)));
        opened.1.compactor.stop();
        apply(&mut opened, compact(revision));
        opened.0
    }

    #[tokio::test]
    async fn interrupted_compaction_resumes_after_restart() {
        let memory = MemoryBackend::default();
        let hash = interrupt_compaction(&memory, false, 50, 40).hash_kv(0).unwrap();
        assert_eq!(rows(&memory), 50);
        let (store, _writer) = open(&memory, false);
        assert_eq!(store.compact_revision(), 40);
        compacted(&store, 40).await;
        assert_eq!(rows(&memory), 12);
        assert_eq!(store.hash_kv(0).unwrap(), hash);
    }

    #[tokio::test]
    async fn interrupted_compaction_records_no_hash() {
        let memory = MemoryBackend::default();
        interrupt_compaction(&memory, true, 9, 4);
        let mut opened = open(&memory, true);
        compacted(&opened.0, 4).await;
        assert_eq!(opened.0.compaction_hashes(), []);
        apply(&mut opened, compact(7));
        compacted(&opened.0, 7).await;
        let spans: Vec<_> =
            opened.0.compaction_hashes().iter().map(|hash| (hash.compact_revision, hash.hash_revision)).collect();
        assert_eq!(spans, [(4, 7)]);
    }

    #[test]
    fn reads_proceed_during_write_stall() {
        let disk = MemoryBackend::default();
        let mut opened = open(&disk, false);
        apply(&mut opened, put("before"));
        let store = opened.0.clone();
        let value = || store.range(&get()).unwrap().kvs[0].decode().unwrap().value;
        let stalled = disk.stall();
        thread::scope(|scope| {
            let writing = scope.spawn(move || apply(&mut opened, put("after")));
            while !store.shared.is_writer_locked() {
                thread::yield_now();
            }
            assert_eq!(value(), "before");
            drop(stalled);
            writing.join().unwrap();
            assert_eq!(value(), "after");
        });
    }

    #[test]
    fn metadata_reads_and_try_range_do_not_block_on_write_lock() {
        let mut opened = open(&MemoryBackend::default(), false);
        apply(&mut opened, put("before"));
        let (store, applied) = (opened.0.clone(), opened.0.applied());
        assert_eq!(store.try_range(&get()).unwrap(), store.range(&get()).unwrap());
        // Hold the state lock, as the writer does while it applies a batch.
        let _writing = opened.0.shared.write();
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        thread::spawn(move || {
            let cluster_state = (store.is_removed_member(1), store.member_attributes(), store.cluster_version());
            assert_eq!((cluster_state, store.alarms()), ((false, vec![], None), vec![]));
            assert_eq!((store.membership(), store.key_count()), (None, 1));
            assert_eq!(store.term_of(applied.index), Some(applied.term));
            assert_eq!(store.try_with_lease_keys(1, |keys| keys.len()), None);
            sender.send((store.applied(), store.try_range(&get()).is_none()))
        });
        assert_eq!(receiver.recv_timeout(Duration::from_secs(30)), Ok((applied, true)));
    }

    #[test]
    fn try_range_leaves_large_values_to_blocking_threads() {
        let mut opened = open(&MemoryBackend::default(), false);
        apply(&mut opened, put("x".repeat(2 << 20).leak()));
        assert!(opened.0.try_range(&get()).is_none());
        assert!(opened.0.try_range(&pb::RangeRequest { keys_only: true, ..get() }).is_some());
    }
}
