//! The data that all handles of one store share.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use quorate_format::position::Position;
use tokio::sync::watch;

use super::alarm::Alarms;
use super::auth::{Registry, Tokens};
use super::cluster::Cluster;
use super::error::Error;
use super::integrity::sums::Sums;
use super::kv::hash::HashKv;
use super::observer::Observer;
use super::options::Options;
use super::size::Size;
use super::snapshot::folder::Folder;
use super::state::State;

/// Longest time that an async runtime thread waits for the state lock.
const BRIEF: Duration = Duration::from_micros(200);

pub(super) struct Shared {
    state: RwLock<State>,
    /// Locked while rows are written.
    writing: Mutex<()>,
    /// Copies of values in [`State`], which can be read without locking it.
    revision: AtomicI64,
    compacted: AtomicI64,
    total_bytes: AtomicI64,
    in_use_bytes: AtomicI64,
    applied: Mutex<Position>,
    alarms: ArcSwap<Alarms>,
    cluster: ArcSwap<Cluster>,
    auth: ArcSwap<Registry>,
    pub tokens: Arc<Tokens>,
    /// Position of the last applied entry that is known to be on disk.
    pub flushed: Mutex<Position>,
    /// Hashes of the last compactions, oldest first.
    pub compaction_hashes: Mutex<VecDeque<HashKv>>,
    pub sums: Mutex<Sums>,
    /// Copy of [`State::finished`] for callers that wait for a compaction.
    pub finished: watch::Sender<i64>,
    pub options: Options,
    observer: OnceLock<Arc<dyn Observer>>,
    /// The directory that contains the rows. `None` for a store in memory.
    pub folder: Option<Mutex<Folder>>,
}

impl Shared {
    pub(super) fn new(state: State, sums: Sums, options: Options, folder: Option<Folder>) -> Arc<Self> {
        let shared = Self {
            revision: AtomicI64::new(0),
            compacted: AtomicI64::new(0),
            total_bytes: AtomicI64::new(0),
            in_use_bytes: AtomicI64::new(0),
            applied: Mutex::default(),
            alarms: ArcSwap::new(state.alarms.clone()),
            cluster: ArcSwap::new(state.cluster.clone()),
            auth: ArcSwap::new(state.auth.clone()),
            tokens: state.tokens.clone(),
            flushed: Mutex::new(state.applied),
            compaction_hashes: Mutex::default(),
            sums: Mutex::new(sums),
            finished: watch::Sender::new(state.finished),
            state: RwLock::new(state),
            writing: Mutex::default(),
            options,
            observer: OnceLock::new(),
            folder: folder.map(Mutex::new),
        };
        shared.publish(&shared.state.write());
        Arc::new(shared)
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    /// Like [`Shared::read`], but returns `None` if a large write keeps the state locked.
    pub(super) fn read_soon(&self) -> Option<RwLockReadGuard<'_, State>> {
        self.state.try_read_for(BRIEF)
    }

    /// Locks the state for changes. A caller that changes a value copied by [`Shared::publish`] must call that function
    /// before it unlocks the state.
    pub(super) fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    /// Acquires the writer mutex and waits out any write stall. Call it before [`Shared::write`], so that a slow disk
    /// blocks only writers, not readers.
    pub(super) fn turn_to_write(&self) -> Result<MutexGuard<'_, ()>, Error> {
        let turn = self.writing.lock();
        let backend = self.read().backend.clone();
        backend.make_room()?;
        Ok(turn)
    }

    /// Requests a restart if a write hit ENOSPC after the in-memory state was changed. The disk can fill up after
    /// [`Shared::turn_to_write`]. The writer holds the state lock, so it must fail rather than block readers until
    /// space is freed.
    pub(super) fn restart_if_full(&self, error: &Error) {
        if error.is_out_of_space() {
            tracing::error!(
                error = error as &dyn std::error::Error,
                "no space for the store: the member restarts when disk space is freed"
            );
            self.options.patience.request_restart();
        }
    }

    /// Returns whether a thread is writing rows or waits for the disk.
    #[cfg(test)]
    pub(super) fn is_written(&self) -> bool {
        self.writing.is_locked()
    }

    pub(super) fn publish(&self, state: &State) {
        let size = state.size();
        self.total_bytes.store(size.total, Ordering::Release);
        self.in_use_bytes.store(size.in_use, Ordering::Release);
        self.compacted.store(state.compacted, Ordering::Release);
        *self.applied.lock() = state.applied;
        copy(&state.alarms, &self.alarms);
        copy(&state.cluster, &self.cluster);
        copy(&state.auth, &self.auth);
        self.revision.store(state.revision, Ordering::Release);
    }

    /// Sets the observer. Only the first call has an effect.
    pub(super) fn observe(&self, observer: Arc<dyn Observer>) {
        let _ = self.observer.set(observer);
    }

    /// Calls `what` with the observer, if one is set.
    pub(super) fn notify(&self, what: impl FnOnce(&dyn Observer)) {
        if let Some(observer) = self.observer.get() {
            what(&**observer);
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    pub(super) fn applied(&self) -> Position {
        *self.applied.lock()
    }

    pub(super) fn alarms(&self) -> Arc<Alarms> {
        self.alarms.load_full()
    }

    pub(super) fn cluster(&self) -> Arc<Cluster> {
        self.cluster.load_full()
    }

    pub(super) fn auth(&self) -> Arc<Registry> {
        self.auth.load_full()
    }

    pub(super) fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Acquire)
    }

    pub(super) fn size(&self) -> Size {
        Size { total: self.total_bytes.load(Ordering::Acquire), in_use: self.in_use_bytes.load(Ordering::Acquire) }
    }
}

fn copy<T>(value: &Arc<T>, to: &ArcSwap<T>) {
    if !Arc::ptr_eq(&to.load(), value) {
        to.store(value.clone());
    }
}
