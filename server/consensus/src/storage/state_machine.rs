//! openraft's state machine, based on the store.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use quorate_format::position::Position;
use quorate_machine::threads::DedicatedThread;
use quorate_store::{Store, Writer, apply};
use tokio::sync::{oneshot, watch};

use super::log_store::LogStore;
use crate::membership::convert;
use crate::observer::Observer;
use crate::snapshot::checkpoint::{Builder, Snapshot, SnapshotDir, SnapshotMeta};
use crate::types::{self, Entry, LogId, Proposal, Reply, StoredMembership, TypeConfig};

/// Maximum number of entries per apply batch. A batch is written to RocksDB, and published to watchers, as a unit.
const APPLY_BATCH_ENTRIES: usize = 4096;

/// Requests that this member forwarded to the leader, by request ID. Each gets its outcome when this member applies its
/// entry.
#[derive(Default)]
pub struct ForwardedProposals {
    waiting: Mutex<HashMap<u64, oneshot::Sender<apply::Outcome>>>,
    count: AtomicUsize,
}

impl ForwardedProposals {
    pub fn register(&self, id: u64) -> oneshot::Receiver<apply::Outcome> {
        let (outcome, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.insert(id, outcome);
        self.count.store(waiting.len(), Ordering::Release);
        receiver
    }

    pub fn forget(&self, id: u64) {
        let mut waiting = self.waiting.lock();
        waiting.remove(&id);
        self.count.store(waiting.len(), Ordering::Release);
    }

    fn resolve(&self, id: u64, outcome: apply::Outcome) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        let mut waiting = self.waiting.lock();
        if let Some(sender) = waiting.remove(&id) {
            // The requester may have stopped waiting because of its timeout.
            let _ = sender.send(outcome);
        }
        self.count.store(waiting.len(), Ordering::Release);
    }
}

pub struct StateMachine {
    store: Store,
    /// The apply thread. A slow disk blocks only this thread, not the ones serving heartbeats and clients.
    applier: DedicatedThread<Writer>,
    /// IDs of the cluster's members, as of the last decoded entry.
    members: BTreeSet<u64>,
    forwarded: Arc<ForwardedProposals>,
    applied: watch::Sender<Position>,
    snapshot_dir: PathBuf,
    /// Position and membership of the newest snapshot. `None` until one is taken or installed after the start.
    snapshot: Arc<Mutex<Option<SnapshotMeta>>>,
    observer: Option<Arc<dyn Observer>>,
}

impl StateMachine {
    pub fn new(
        store: Store,
        writer: Writer,
        forwarded: Arc<ForwardedProposals>,
        snapshot_dir: PathBuf,
    ) -> io::Result<Self> {
        let applied = watch::Sender::new(store.applied());
        let members = members(&store)?;
        let applier = DedicatedThread::start("apply", writer)?;
        Ok(Self { store, applier, members, forwarded, applied, snapshot_dir, snapshot: Arc::default(), observer: None })
    }

    pub fn set_observer(&mut self, observer: Arc<dyn Observer>) {
        self.observer = Some(observer);
    }

    /// Publishes the applied position through `applied`.
    pub fn set_applied_sender(&mut self, applied: watch::Sender<Position>) {
        self.applied = applied;
    }

    #[cfg(test)]
    pub fn store(&self) -> &Store {
        &self.store
    }

    fn report_installing(&self, in_progress: bool) {
        if let Some(observer) = &self.observer {
            observer.installing(in_progress);
        }
    }

    /// Applies the log entries after the store's last flush, up to `commit`. Runs before Raft starts.
    pub async fn replay(&mut self, log: &LogStore, commit: u64) -> io::Result<()> {
        const CHUNK_BYTES: usize = 8 << 20;
        let mut next = self.store.applied().index + 1;
        while next <= commit {
            let entries = log.read(next, commit + 1, CHUNK_BYTES)?;
            let Some(last) = entries.last() else {
                return Err(io::Error::other(format!(
                    "the log lacks entry {next}: entries through {commit} are committed, but the store has only those \
                     before {next}"
                )));
            };
            next = types::position(&last.log_id).index + 1;
            self.write(entries).await?;
        }
        self.applied.send_replace(self.store.applied());
        Ok(())
    }

    /// Applies entries, and returns the request ID and outcome of each. Decoding also runs on the apply thread, because
    /// a large batch would delay heartbeats and client requests.
    async fn write(&mut self, entries: Vec<Entry>) -> io::Result<Vec<(u64, apply::Outcome)>> {
        let mut members = std::mem::take(&mut self.members);
        let write = move |writer: &mut Writer| {
            let decoded =
                entries.into_iter().map(|entry| decode(entry, &mut members)).collect::<io::Result<Vec<_>>>()?;
            let (ids, batch): (Vec<u64>, Vec<apply::Entry>) = decoded.into_iter().unzip();
            let outcomes = writer.apply(batch).map_err(io::Error::other)?;
            Ok::<_, io::Error>((members, ids.into_iter().zip(outcomes).collect::<Vec<_>>()))
        };
        // `self.members` stays empty on error, which is fine because apply errors are fatal.
        let (members, outcomes) = self.applier.run(write).await??;
        self.members = members;
        Ok(outcomes)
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

pub(crate) fn stored_membership(stored: Option<(Position, bytes::Bytes)>) -> io::Result<StoredMembership> {
    let Some((position, data)) = stored else { return Ok(StoredMembership::default()) };
    let membership = convert::decode(&data).map_err(io::Error::other)?;
    Ok(StoredMembership::new(types::log_id(position), membership))
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((types::log_id(self.store.applied()), stored_membership(self.store.membership())?))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(APPLY_BATCH_ENTRIES);
        while let Some(chunk) = chunks.next().await {
            let (entries, responders): (Vec<Entry>, Vec<_>) =
                chunk.into_iter().collect::<io::Result<Vec<_>>>()?.into_iter().unzip();
            let Some(last) = entries.last().map(|entry| types::position(&entry.log_id)) else { continue };
            let started = Instant::now();
            let outcomes = self.write(entries).await?;
            if let Some(observer) = &self.observer {
                observer.applied(outcomes.len(), last.index, started.elapsed());
            }
            self.applied.send_replace(last);
            for (responder, (id, outcome)) in responders.into_iter().zip(outcomes) {
                match responder {
                    Some(responder) => responder.send(Reply(Some(outcome))),
                    None if id != 0 => self.forwarded.resolve(id, outcome),
                    None => {}
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder::new(self.store.clone(), self.snapshot_dir.clone(), self.snapshot.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, dir: SnapshotDir) -> io::Result<()> {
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
        self.report_installing(true);
        let replaced = self.applier.run(move |writer| writer.install_snapshot(prepared)).await;
        self.report_installing(false);
        replaced?.map_err(io::Error::other)?;
        self.members = members(&self.store)?;
        *self.snapshot.lock() = Some(meta.clone());
        self.applied.send_replace(self.store.applied());
        log("applied snapshot");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        // openraft calls this at startup, when there is no snapshot yet, and whenever a follower needs one. The
        // follower gets a fresh checkpoint, to minimize the entries it must replay afterwards.
        let Some(newest) = self.snapshot.lock().clone() else { return Ok(None) };
        let copied = self.get_snapshot_builder().await.checkpoint().await;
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
