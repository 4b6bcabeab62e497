//! The data that all handles of one store share.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use quorate_format::position::Position;
use quorate_machine::threads::debug_assert_may_block;
use tokio::sync::watch;

use super::alarm::Alarms;
use super::apply::{Awaited, Rules};
use super::auth::{AuthStore, Tokens};
use super::backend::{Backend, Batch, View};
use super::cluster::Cluster;
use super::error::Error;
use super::integrity::checksums::Checksums;
use super::integrity::terms::TermHistory;
use super::kv::hash::HashKv;
use super::kv::index::KeyRange;
use super::observer::Observer;
use super::options::Options;
use super::policy::Policy;
use super::size::Size;
use super::snapshot::store_dir::StoreDir;
use super::state::State;

/// Longest time that an async runtime thread waits for the state lock.
const TRY_READ_TIMEOUT: Duration = Duration::from_micros(200);

/// Copies of values in [`State`] that belong to one applied position.
#[derive(Default)]
pub(super) struct Applied {
    pub position: Position,
    pub membership: Option<(Position, Bytes)>,
    pub terms: TermHistory,
    pub key_count: usize,
}

pub(super) struct Shared {
    /// The writer reads rows from disk while it holds this lock, so runtime threads must use [`Shared::try_read`].
    state: RwLock<State>,
    /// Whether [`Shared::try_read`] has timed out during the current write.
    is_contended: AtomicBool,
    /// Locked while rows are written.
    writing: Mutex<()>,
    /// Copies of values in [`State`], which can be read without locking it.
    revision: AtomicI64,
    compacted: AtomicI64,
    total_bytes: AtomicI64,
    in_use_bytes: AtomicI64,
    pub applied: Mutex<Applied>,
    alarms: ArcSwap<Alarms>,
    cluster: ArcSwap<Cluster>,
    auth: ArcSwap<AuthStore>,
    pub auth_changed: watch::Sender<()>,
    policy: ArcSwap<Policy>,
    pub tokens: Arc<Tokens>,
    /// Position of the last applied entry that is known to be on disk.
    pub flushed: Mutex<Position>,
    /// Hashes of the last compactions, oldest first.
    pub compaction_hashes: Mutex<VecDeque<HashKv>>,
    pub checksums: Mutex<Checksums>,
    /// Copy of [`State::finished`] for callers that wait for a compaction.
    pub finished: watch::Sender<i64>,
    /// The compact revision and the cause of the compactor's last failure. The compactor doesn't pause while this has
    /// receivers.
    pub failed_compaction: watch::Sender<(i64, String)>,
    pub options: Options,
    pub rules: Mutex<Rules>,
    pub awaited: Awaited,
    pub has_removed_old_rows: AtomicBool,
    observer: OnceLock<Arc<dyn Observer>>,
    /// The directory that contains the rows. `None` for a store in memory.
    pub dir: Option<Mutex<StoreDir>>,
}

impl Shared {
    pub(super) fn new(state: State, checksums: Checksums, options: Options, dir: Option<StoreDir>) -> Arc<Self> {
        let shared = Self {
            revision: AtomicI64::new(0),
            compacted: AtomicI64::new(0),
            total_bytes: AtomicI64::new(0),
            in_use_bytes: AtomicI64::new(0),
            applied: Mutex::default(),
            alarms: ArcSwap::new(state.alarms.clone()),
            cluster: ArcSwap::new(state.cluster.clone()),
            auth: ArcSwap::new(state.auth.clone()),
            auth_changed: watch::Sender::default(),
            policy: ArcSwap::new(state.policy.clone()),
            tokens: state.tokens.clone(),
            flushed: Mutex::new(state.applied),
            compaction_hashes: Mutex::default(),
            checksums: Mutex::new(checksums),
            finished: watch::Sender::new(state.finished),
            failed_compaction: watch::Sender::new((i64::MIN, String::new())),
            state: RwLock::new(state),
            is_contended: AtomicBool::new(false),
            writing: Mutex::default(),
            options,
            rules: Mutex::default(),
            awaited: Awaited::default(),
            has_removed_old_rows: AtomicBool::new(false),
            observer: OnceLock::new(),
            dir: dir.map(Mutex::new),
        };
        shared.publish(&shared.state.write());
        Arc::new(shared)
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, State> {
        debug_assert_may_block();
        self.state.read()
    }

    /// Like [`Shared::read`], but returns `None` if a large or slow write keeps the state locked, or if a batch has
    /// failed.
    pub(super) fn try_read(&self) -> Option<RwLockReadGuard<'_, State>> {
        // Only one caller waits for each write. The timeouts of thousands of requests would add up to an election.
        let was_contended = self.is_contended.load(Ordering::Relaxed);
        let state = if was_contended { self.state.try_read() } else { self.state.try_read_for(TRY_READ_TIMEOUT) };
        if state.is_none() != was_contended {
            self.is_contended.store(state.is_none(), Ordering::Relaxed);
        }
        state.filter(|state| !state.has_failed)
    }

    /// Calls `read` with a snapshot of all rows. It is taken under the state lock, so it has a
    /// [partial](crate::partial) revision only after a batch has failed.
    pub(super) fn with_snapshot<T>(&self, read: impl FnOnce(&dyn View) -> T) -> T {
        let state = self.read();
        let backend = state.backend.clone();
        let snapshot = backend.snapshot();
        drop(state);
        read(&*snapshot)
    }

    /// Locks the state for changes. A caller that changes a value copied by [`Shared::publish`] must call that function
    /// before it unlocks the state.
    pub(super) fn write(&self) -> RwLockWriteGuard<'_, State> {
        debug_assert_may_block();
        self.state.write()
    }

    /// Acquires the writer mutex and waits out any write stall. Call it before [`Shared::write`], so that a slow disk
    /// blocks only writers, not readers.
    pub(super) fn lock_writer(&self) -> Result<MutexGuard<'_, ()>, Error> {
        let guard = self.writing.lock();
        let state = self.read();
        // RocksDB accepts writes again once the disk has space, but they would rest on rows that it lacks.
        if state.has_failed {
            return Err(Error::NeedsReopen);
        }
        let backend = state.backend.clone();
        drop(state);
        backend.wait_writable()?;
        Ok(guard)
    }

    /// Makes all later writes fail, unless a snapshot has replaced the store of this `generation`.
    pub(super) fn reject_writes(&self, generation: u64) {
        // A batch that is being applied must still be published, because its requests are acknowledged.
        let _guard = self.writing.lock();
        let mut state = self.write();
        state.has_failed |= state.generation == generation;
    }

    /// Writes a batch from the compaction thread. On a full disk, it waits for the member's restart.
    pub(super) fn write_in_background(&self, backend: &dyn Backend, batch: Batch) -> Result<(), Error> {
        let _guard = self.lock_writer()?;
        backend.write(batch).inspect_err(|error| {
            if error.is_out_of_space() {
                self.options.disk_full_gate.wait_for_restart();
            }
        })
    }

    /// Requests a restart of the member if `error` means that the disk is full. The in-memory state is then ahead of
    /// the stored rows, so the store must be reopened. This doesn't wait for free space, because the caller may hold the
    /// state lock and would block all readers.
    pub(super) fn restart_if_full(&self, error: &Error) {
        if error.is_out_of_space() {
            tracing::error!(
                error = error as &dyn std::error::Error,
                "no space for the store: the member restarts when disk space is freed"
            );
            self.options.disk_full_gate.request_restart();
        }
    }

    /// Returns whether a thread is writing rows or waits for the disk.
    #[cfg(test)]
    pub(super) fn is_writer_locked(&self) -> bool {
        self.writing.is_locked()
    }

    pub(super) fn publish(&self, state: &State) {
        if state.has_failed {
            return;
        }
        debug_assert!(state.compacted <= state.revision, "the current revision is readable");
        self.is_contended.store(false, Ordering::Relaxed);
        let size = state.size();
        self.total_bytes.store(size.total, Ordering::Release);
        self.in_use_bytes.store(size.in_use, Ordering::Release);
        self.compacted.store(state.compacted, Ordering::Release);
        *self.applied.lock() = Applied {
            position: state.applied,
            membership: state.membership.clone(),
            terms: state.terms.clone(),
            key_count: state.index.count(&KeyRange::all()),
        };
        store_if_changed(&state.alarms, &self.alarms);
        store_if_changed(&state.cluster, &self.cluster);
        if store_if_changed(&state.auth, &self.auth) {
            self.auth_changed.send_replace(());
        }
        store_if_changed(&state.policy, &self.policy);
        self.revision.store(state.revision, Ordering::Release);
    }

    /// Sets the observer. Only the first call has an effect.
    pub(super) fn set_observer(&self, observer: Arc<dyn Observer>) {
        let _ = self.observer.set(observer);
    }

    /// Calls `callback` with the observer, if one is set.
    pub(super) fn notify(&self, callback: impl FnOnce(&dyn Observer)) {
        if let Some(observer) = self.observer.get() {
            callback(&**observer);
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    pub(super) fn applied(&self) -> Position {
        self.applied.lock().position
    }

    pub(super) fn alarms(&self) -> Arc<Alarms> {
        self.alarms.load_full()
    }

    pub(super) fn cluster(&self) -> Arc<Cluster> {
        self.cluster.load_full()
    }

    pub(super) fn auth(&self) -> Arc<AuthStore> {
        self.auth.load_full()
    }

    pub(super) fn policy(&self) -> Arc<Policy> {
        self.policy.load_full()
    }

    pub(super) fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Acquire)
    }

    pub(super) fn size(&self) -> Size {
        Size { total: self.total_bytes.load(Ordering::Acquire), in_use: self.in_use_bytes.load(Ordering::Acquire) }
    }
}

fn store_if_changed<T>(value: &Arc<T>, to: &ArcSwap<T>) -> bool {
    let has_changed = !Arc::ptr_eq(&to.load(), value);
    if has_changed {
        to.store(value.clone());
    }
    has_changed
}
