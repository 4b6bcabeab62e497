//! The WAL, the store and `member/takeover`, with their slow operations off the async runtime.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use quorate_consensus::{self as consensus, Member, Observer};
use quorate_format::position::Position;
use quorate_machine::threads::{self, DedicatedThread};
use quorate_member::data_dir::DataDir;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_raft::Log;
use quorate_store::apply::Response;
use quorate_store::{PreparedSnapshot, Store, Writer};
use quorate_wal::{Entry, Wal};
use tokio::sync::{Mutex, watch};

use super::Error;
use crate::apply::{Applier, Settings, Summary};
use crate::compare::Digests;

/// Limits of the entries that are read or applied at once. Decoding can make a transaction a hundred times larger.
const BATCH_ENTRIES: u64 = 4096;
const BATCH_BYTES: usize = 1 << 20;

/// The request ID and the result of each applied entry.
pub type Outcomes = Vec<(u64, Result<Response, consensus::Error>)>;

#[derive(Clone)]
pub struct Storage {
    pub wal: Wal,
    pub store: Store,
    pub state: watch::Sender<TakeoverState>,
    pub digests: Digests,
    pub summary: watch::Receiver<Summary>,
    /// Locked while the state is saved.
    data_dir: Arc<Mutex<DataDir>>,
    /// The thread has `None` after [`Storage::take_writer`].
    applier: Arc<Mutex<DedicatedThread<Option<Applier>>>>,
    observer: Arc<dyn Observer>,
}

impl Storage {
    pub fn new(
        options: &consensus::Options,
        data_dir: DataDir,
        state: TakeoverState,
        wal: Wal,
        mut writer: Writer,
    ) -> Result<Self, Error> {
        let (store, logged) = (writer.store(), wal.clone());
        writer.set_wal_index_source(move || logged.durable_index());
        let &consensus::Options { heartbeat, election, rules, .. } = options;
        let (member_id, max_learners) = (options.identity.member_id, rules.max_learners);
        let applier = Applier::new(writer, Settings { member_id, max_learners, heartbeat, election })?;
        let (digests, summary) = (applier.digests.clone(), applier.summary.subscribe());
        let applier = Arc::new(Mutex::new(DedicatedThread::start("apply", Some(applier))?));
        Ok(Self {
            wal,
            store,
            state: watch::Sender::new(state),
            digests,
            summary,
            data_dir: Arc::new(Mutex::new(data_dir)),
            applier,
            observer: options.observer.clone(),
        })
    }

    pub fn state(&self) -> TakeoverState {
        *self.state.borrow()
    }

    /// Saves the state durably, and only then lets others see it.
    pub async fn save_state(&self, change: impl FnOnce(&mut TakeoverState)) -> Result<(), Error> {
        let locked = self.data_dir.lock().await;
        let (data_dir, mut state) = (locked.clone(), self.state());
        change(&mut state);
        blocking(move || Ok(data_dir.record_takeover(Some(state))?)).await?;
        self.state.send_replace(state);
        Ok(())
    }

    /// Sets the rules for the unapplied entries.
    pub async fn set_version(&self, version: EtcdVersion) -> Result<(), Error> {
        let from = self.state().etcd_version;
        if from != version {
            tracing::info!(%from, to = %version, "following the version of the etcd members");
            // Otherwise a crash would replay applied entries by the new rules.
            self.clone().flush().await?;
            self.save_state(|state| state.etcd_version = version).await?;
        }
        Ok(())
    }

    pub fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.store.membership().map_or(Ok(Vec::new()), |(_, data)| consensus::members_of(&data))?)
    }

    /// Returns the unapplied entries, preceded by up to `kept` applied ones.
    pub async fn load_log(&self, kept: u64) -> Result<Log, Error> {
        let (wal, applied) = (self.wal.clone(), self.store.applied().index);
        blocking(move || {
            let start = applied.saturating_sub(kept);
            let mut log = Log::new(wal.term_of(start).map_or(wal.purged(), |term| Position::new(term, start)));
            while log.last().index < wal.last().index {
                wal.read(log.last().index + 1..u64::MAX, BATCH_BYTES)?.iter().for_each(|entry| log.push(entry));
            }
            log.mark_applied(applied);
            log.mark_committed(wal.commit_index());
            Ok(log)
        })
        .await
    }

    pub async fn read(&self, first: u64, last: u64) -> Result<Vec<Entry>, Error> {
        if let Some(entries) = self.wal.read_cached(first..last + 1, usize::MAX) {
            return Ok(entries);
        }
        let wal = self.wal.clone();
        blocking(move || Ok(wal.read(first..last + 1, usize::MAX)?)).await
    }

    /// Applies the next batch of the entries through `commit`. There must be at least one.
    pub async fn apply(self, commit: u64) -> Result<Outcomes, Error> {
        let (wal, version, started) = (self.wal.clone(), self.state().etcd_version, Instant::now());
        let applied = self.store.applied().index;
        let range = applied + 1..commit.min(applied + BATCH_ENTRIES) + 1;
        let (outcomes, next_version) =
            self.with_applier(move |applier| Ok(applier.apply(version, wal.read(range, BATCH_BYTES)?)?)).await?;
        self.observer.applied(outcomes.len(), self.store.applied().index, started.elapsed());
        self.set_version(next_version.unwrap_or(version)).await?;
        Ok(outcomes)
    }

    pub async fn apply_all(&self, commit: u64, mut each: impl FnMut(Outcomes)) -> Result<(), Error> {
        while self.store.applied().index < commit {
            each(self.clone().apply(commit).await?);
        }
        Ok(())
    }

    pub async fn install(&self, prepared: PreparedSnapshot, position: Position) -> Result<(), Error> {
        let before = self.store.applied();
        let log = |message: &str| {
            tracing::info!(
                current_applied_index = before.index,
                incoming_leader_snapshot_index = position.index,
                incoming_leader_snapshot_term = position.term,
                "{message}"
            );
        };
        log("applying snapshot");
        self.observer.installing(true);
        let installed = self.with_applier(move |applier| Ok(applier.install_snapshot(prepared)?)).await;
        self.observer.installing(false);
        installed.inspect(|()| log("applied snapshot"))
    }

    pub async fn flush(self) -> Result<Position, Error> {
        blocking(move || Ok(self.store.flush()?)).await
    }

    pub async fn take_writer(&self) -> Result<Writer, Error> {
        self.applier.lock().await.run(Option::take).await?.map(Applier::into_writer).ok_or(Error::Finalized)
    }

    async fn with_applier<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Applier) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.applier.lock().await.run(move |applier| work(applier.as_mut().ok_or(Error::Finalized)?)).await?
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    threads::spawn_blocking(work).await.map_err(io::Error::other)?
}
