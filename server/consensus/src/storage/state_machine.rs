//! openraft's state machine, based on the store.
//!
//! A request that commits alone is detached: openraft counts it as applied once the apply thread has it, and that
//! thread publishes the outcome. So the runtime is woken only if somebody waits for the request. Larger batches are
//! published on the runtime, because each task that another thread wakes costs a system call.
//!
//! openraft's `last_applied` can thus be one request ahead of the store. Every later call from openraft waits for that
//! request. Readers must use the published position instead.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use quorate_format::error_chain;
use quorate_format::position::Position;
use quorate_machine::threads::{self, DedicatedThread};
use quorate_store::{PreparedSnapshot, Store, Writer, apply};
use tokio::sync::{oneshot, watch};

use super::checkpoint::{Builder, Snapshot, SnapshotDir, SnapshotMeta};
use super::log_store::LogStore;
use crate::membership::convert::{self, stored_membership};
use crate::observer::Observer;
use crate::types::{self, Entry, LogId, Proposal, Reply, StoredMembership, TypeConfig};

/// Limits of a batch with several entries. They are decoded together, which can make a transaction a hundred times
/// larger.
const APPLY_BATCH_ENTRIES: usize = 4096;
const APPLY_BATCH_BYTES: usize = 1 << 20;

/// Requests that this member forwarded to the leader, by request ID. Each gets its outcome when this member applies its
/// entry.
#[derive(Default)]
pub struct ForwardedProposals(Mutex<HashMap<u64, oneshot::Sender<apply::Outcome>>>);

impl ForwardedProposals {
    pub fn register(&self, id: u64) -> Registration<'_> {
        let (sender, outcome) = oneshot::channel();
        self.0.lock().insert(id, sender);
        Registration { forwarded: self, id, outcome }
    }

    fn resolve(&self, id: u64, outcome: apply::Outcome) {
        let Some(sender) = self.0.lock().remove(&id) else { return };
        // The requester may have stopped waiting because of its timeout.
        let _ = sender.send(outcome);
    }
}

/// Subscribes to a forwarded proposal's outcome until it is dropped.
pub struct Registration<'a> {
    forwarded: &'a ForwardedProposals,
    id: u64,
    pub outcome: oneshot::Receiver<apply::Outcome>,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.forwarded.0.lock().remove(&self.id);
    }
}

type Batch = Vec<EntryResponder<TypeConfig>>;

/// A batch that the store has applied.
struct AppliedBatch {
    last: Position,
    /// The responder and request ID of each entry.
    requesters: Vec<(Option<ApplyResponder<TypeConfig>>, u64)>,
    outcomes: Vec<apply::Outcome>,
}

/// The state of the apply thread.
struct Applier {
    writer: Writer,
    /// IDs of the cluster's members, as of the last decoded entry.
    members: BTreeSet<u64>,
}

impl Applier {
    /// Also decodes the entries, because a large batch would delay heartbeats and client requests on the runtime.
    fn apply(&mut self, batch: Batch) -> io::Result<AppliedBatch> {
        let mut entries = Vec::with_capacity(batch.len());
        let mut requesters = Vec::with_capacity(batch.len());
        let mut last = Position::default();
        for (entry, responder) in batch {
            let (id, entry) = decode(entry, &mut self.members)?;
            last = entry.position;
            entries.push(entry);
            requesters.push((responder, id));
        }
        let outcomes = self.writer.apply(entries).map_err(io::Error::other)?;
        Ok(AppliedBatch { last, requesters, outcomes })
    }

    fn install_snapshot(&mut self, prepared: PreparedSnapshot) -> io::Result<()> {
        self.writer.install_snapshot(prepared).map_err(io::Error::other)?;
        self.members = members(&self.writer.store())?;
        Ok(())
    }
}

/// Passes the results of applying to the rest of the member.
struct Publisher {
    forwarded: Arc<ForwardedProposals>,
    applied: watch::Sender<Position>,
    failure: watch::Sender<Option<String>>,
    observer: Arc<dyn Observer>,
}

impl Publisher {
    fn publish(&self, batch: AppliedBatch, started: Instant) {
        let AppliedBatch { last, requesters, outcomes } = batch;
        debug_assert_eq!(requesters.len(), outcomes.len(), "each entry has one outcome");
        self.observer.applied(outcomes.len(), last.index, started.elapsed());
        self.applied.send_replace(last);
        for ((responder, id), outcome) in requesters.into_iter().zip(outcomes) {
            match responder {
                Some(responder) => responder.send(Reply(Some(outcome))),
                None if id != 0 => self.forwarded.resolve(id, outcome),
                None => {}
            }
        }
    }

    fn fail(&self, error: &io::Error) {
        self.failure.send_replace(Some(format!("failed to apply a committed entry: {}", error_chain(error))));
    }
}

pub struct StateMachine {
    store: Store,
    /// Has the data of large entries, which openraft passes without it. Set by [`StateMachine::replay`].
    log: Option<LogStore>,
    /// The apply thread. A slow disk blocks only this thread, not the ones serving heartbeats and clients.
    applier: DedicatedThread<Applier>,
    publisher: Arc<Publisher>,
    snapshot_dir: PathBuf,
    /// Position and membership of the newest snapshot. `None` until one is taken or installed after the start.
    snapshot: Arc<Mutex<Option<SnapshotMeta>>>,
    is_checkpointing: watch::Sender<bool>,
}

impl StateMachine {
    pub fn new(
        writer: Writer,
        applied: watch::Sender<Position>,
        observer: Arc<dyn Observer>,
        snapshot_dir: PathBuf,
    ) -> io::Result<Self> {
        let (store, failure) = (writer.store(), watch::Sender::new(None));
        let publisher = Arc::new(Publisher { forwarded: Arc::default(), applied, failure, observer });
        let applier = DedicatedThread::start("apply", Applier { writer, members: members(&store)? })?;
        let is_checkpointing = watch::Sender::new(false);
        Ok(Self { store, log: None, applier, publisher, snapshot_dir, snapshot: Arc::default(), is_checkpointing })
    }

    pub fn forwarded(&self) -> Arc<ForwardedProposals> {
        self.publisher.forwarded.clone()
    }

    /// Returns the fatal error of a detached request. openraft learns of it only with its next call.
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.publisher.failure.subscribe()
    }

    /// Returns whether applies wait for the checkpoint that a follower needs.
    pub fn is_checkpointing(&self) -> watch::Receiver<bool> {
        self.is_checkpointing.subscribe()
    }

    #[cfg(test)]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Applies the log entries after the store's last flush, up to `commit`. Runs before Raft starts.
    pub async fn replay(&mut self, log: &LogStore, commit: u64) -> io::Result<()> {
        self.log = Some(log.clone());
        let mut next = self.store.applied().index + 1;
        while next <= commit {
            let entries = log.read_async(next, commit + 1, APPLY_BATCH_BYTES).await?;
            let Some(last) = entries.last() else {
                return Err(io::Error::other(format!(
                    "the log lacks entry {next}: entries through {commit} are committed, but the store has only those \
                     before {next}"
                )));
            };
            next = types::position(&last.log_id).index + 1;
            let batch: Batch = entries.into_iter().map(|entry| (entry, None)).collect();
            self.applier.run(move |applier| applier.apply(batch)).await??;
        }
        self.publisher.applied.send_replace(self.store.applied());
        Ok(())
    }

    /// Waits for the detached request, if any. Once one has failed, so does every call.
    async fn wait_idle(&mut self) -> io::Result<()> {
        self.applier.wait_idle().await?;
        self.publisher.failure.borrow().as_deref().map_or(Ok(()), |reason| Err(io::Error::other(reason)))
    }

    async fn apply_batch(&mut self, batch: Batch) -> io::Result<()> {
        self.wait_idle().await?;
        let started = Instant::now();
        if matches!(batch.as_slice(), [(entry, _)] if matches!(entry.payload, EntryPayload::Normal(_))) {
            let publisher = self.publisher.clone();
            let work = move |applier: &mut Applier| match applier.apply(batch) {
                Ok(applied) => publisher.publish(applied, started),
                Err(error) => publisher.fail(&error),
            };
            return self.applier.run_detached(work).await;
        }
        let applied = self.applier.run(move |applier| applier.apply(batch)).await??;
        self.publisher.publish(applied, started);
        Ok(())
    }
}

/// Decodes an entry for the store, and returns it with its request ID (0 for blank and membership entries). A
/// membership entry also updates `members`, the current member IDs.
fn decode(entry: Entry, members: &mut BTreeSet<u64>) -> io::Result<(u64, apply::Entry)> {
    let position = types::position(&entry.log_id);
    let payload = match entry.payload {
        EntryPayload::Blank => apply::Payload::Blank,
        EntryPayload::Membership(membership) => {
            let now: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
            let removed = members.difference(&now).copied().collect();
            *members = now;
            apply::Payload::Membership { data: convert::encode(&membership), removed }
        }
        EntryPayload::Normal(Proposal(data)) => apply::Payload::decode(data).map_err(|error| {
            io::Error::other(format!("entry {position} of the log is not a request this server knows: {error}"))
        })?,
    };
    Ok((payload.request_id(), apply::Entry { position, payload }))
}

fn members(store: &Store) -> io::Result<BTreeSet<u64>> {
    Ok(stored_membership(store.membership())?.nodes().map(|(id, _)| *id).collect())
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.wait_idle().await?;
        Ok((types::log_id(self.store.applied()), stored_membership(self.store.membership())?))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        // `ready_chunks` would allocate a full batch for every call.
        let (mut batch, mut batch_bytes) = (Batch::new(), 0);
        while let Some(entry) = entries.next().await {
            let (mut entry, responder) = entry?;
            if let Some(log) = &self.log {
                log.load_data(&mut entry).await?;
            }
            let bytes = if let EntryPayload::Normal(Proposal(data)) = &entry.payload { data.len() } else { 0 };
            if batch.len() == APPLY_BATCH_ENTRIES || !batch.is_empty() && batch_bytes + bytes > APPLY_BATCH_BYTES {
                self.apply_batch(std::mem::take(&mut batch)).await?;
                batch_bytes = 0;
            }
            batch_bytes += bytes;
            batch.push((entry, responder));
        }
        if batch.is_empty() { Ok(()) } else { self.apply_batch(batch).await }
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        // After a failure, the store's position may be ahead of its rows, so the log must not be purged.
        self.wait_idle().await.ok()?;
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder::new(self.store.clone(), self.snapshot_dir.clone(), self.snapshot.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, dir: SnapshotDir) -> io::Result<()> {
        self.wait_idle().await?;
        let prepared = dir
            .take_prepared()
            .ok_or_else(|| io::Error::other("the received snapshot was not checked before its installation"))?;
        let (before, incoming) = (self.store.applied(), types::position_or_start(meta.last_log_id.as_ref()));
        let log = |message: &str| {
            tracing::info!(
                current_applied_index = before.index,
                incoming_leader_snapshot_index = incoming.index,
                incoming_leader_snapshot_term = incoming.term,
                "{message}"
            );
        };
        log("applying snapshot");
        self.publisher.observer.installing(true);
        let store = self.store.clone();
        let (old, replaced) =
            self.applier.run(move |applier| (store.hold_database(), applier.install_snapshot(prepared))).await?;
        // Closing and deleting a large database takes seconds, for which no entry should wait.
        drop(threads::spawn_blocking(move || drop(old)));
        self.publisher.observer.installing(false);
        replaced?;
        debug_assert_eq!(self.store.applied(), incoming, "a snapshot has the position of its header");
        *self.snapshot.lock() = Some(meta.clone());
        self.publisher.applied.send_replace(self.store.applied());
        log("applied snapshot");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.wait_idle().await?;
        // openraft calls this at startup, when there is no snapshot yet, and whenever a follower needs one. The
        // follower gets a fresh checkpoint, to minimize the entries it must replay afterwards.
        let Some(newest) = self.snapshot.lock().clone() else { return Ok(None) };
        self.is_checkpointing.send_replace(true);
        let copied = self.get_snapshot_builder().await.checkpoint().await;
        self.is_checkpointing.send_replace(false);
        Ok(Some(copied.unwrap_or_else(|error| {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "failed to copy the store for a member that needs a snapshot; trying again"
            );
            // An error would be fatal to openraft, whereas a snapshot without files fails only this transfer.
            Snapshot { meta: newest, snapshot: SnapshotDir::without_files() }
        })))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
    use prost::Message;
    use quorate_proto::served::etcdserverpb as pb;
    use tempfile::TempDir;

    use super::*;

    /// The apply thread is simulated, so it runs only while the test waits.
    fn open() -> (TempDir, StateMachine) {
        let dir = tempfile::tempdir().unwrap();
        let (_, writer) = Store::open(&dir.path().join("store"), quorate_store::Options::default()).unwrap();
        quorate_machine::threads::simulate(|| Duration::from_millis(1));
        let machine = crate::testing::state_machine(writer, dir.path().to_owned());
        (dir, machine)
    }

    fn put(id: u64) -> Vec<u8> {
        let header = Some(pb::RequestHeader { id, ..Default::default() });
        let put = Some(pb::PutRequest { key: "key".into(), ..Default::default() });
        pb::InternalRaftRequest { header, put, ..Default::default() }.encode_to_vec()
    }

    async fn commit(machine: &mut StateMachine, index: u64, data: Vec<u8>) -> io::Result<()> {
        let log_id = types::log_id(Position::new(2, index)).unwrap();
        let entry = Entry { log_id, payload: EntryPayload::Normal(Proposal(data.into())) };
        machine.apply(futures::stream::iter([Ok((entry, None))])).await
    }

    #[tokio::test]
    async fn detached_request_is_published_only_after_store_has_it() {
        let (_dir, mut machine) = open();
        let store = machine.store.clone();
        let forwarded = machine.forwarded();
        let (mut registration, _awaited) = (forwarded.register(7), store.await_response(7));
        commit(&mut machine, 1, put(7)).await.unwrap();
        let indexes = || (machine.store.applied().index, machine.publisher.applied.borrow().index);
        assert_eq!(indexes(), (0, 0));
        assert!(matches!((&mut registration.outcome).await, Ok(Ok(apply::Response::Put(_)))));
        assert_eq!(indexes(), (1, 1));
    }

    #[tokio::test]
    async fn snapshot_waits_for_detached_request() {
        let (_dir, mut machine) = open();
        commit(&mut machine, 1, put(7)).await.unwrap();
        let mut builder = machine.try_create_snapshot_builder(false).await.unwrap();
        assert_eq!(machine.store.applied().index, 1);
        assert_eq!(builder.build_snapshot().await.unwrap().meta.last_log_id, types::log_id(Position::new(2, 1)));
    }

    #[tokio::test]
    async fn failure_of_detached_request_is_reported_and_stops_later_work() {
        let (_dir, mut machine) = open();
        commit(&mut machine, 1, vec![0xff]).await.unwrap();
        let reason = machine.failure().wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert!(reason.contains("is not a request this server knows"), "{reason}");
        assert!(commit(&mut machine, 2, put(7)).await.is_err());
        assert!(machine.try_create_snapshot_builder(false).await.is_none());
        assert!(machine.get_current_snapshot().await.is_err());
        assert_eq!(machine.store.applied().index, 0);
    }
}
