//! Raft snapshots, built on store flushes and RocksDB checkpoints.
//!
//! Purging the Raft log only requires a durable store, so that kind of snapshot is a flush and copies no files. A
//! lagging follower needs the files, so a checkpoint (hard links) is created on demand and deleted after the transfer.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use openraft::storage::RaftSnapshotBuilder;
use parking_lot::Mutex;
use quorate_machine::disk::Disk;
use quorate_machine::threads;
use quorate_member::data_dir::SENT_PREFIX;
use quorate_store::{self as store, PreparedSnapshot, Store};

use crate::membership::convert::stored_membership;
use crate::types::{self, TypeConfig};

pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotDir>;

/// The files of a snapshot. Dropping the last clone removes the directory.
#[derive(Clone, Debug)]
pub struct SnapshotDir(Option<Arc<OwnedDir>>);

struct OwnedDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    source: u64,
    /// The verified contents of a received snapshot, held until it is installed.
    prepared: Mutex<Option<PreparedSnapshot>>,
}

impl SnapshotDir {
    /// Returns a snapshot without files. It only marks the store as flushed, so that the Raft log can be purged.
    pub fn without_files() -> Self {
        Self(None)
    }

    /// Takes ownership of the snapshot directory `path`. `source` identifies the originating store: SST files with the
    /// same name and source are identical.
    pub fn owned(disk: Arc<dyn Disk>, path: PathBuf, source: u64) -> Self {
        Self(Some(Arc::new(OwnedDir { disk, path, source, prepared: Mutex::default() })))
    }

    /// Reads and checks a whole received snapshot, so that it can be installed.
    pub async fn prepare(&self, store: Store) -> Result<(), store::Error> {
        let owned =
            self.0.clone().ok_or_else(|| store::Error::Dir("the received snapshot has no directory".to_owned()))?;
        let prepare = move || {
            let prepared = store.prepare(&owned.path)?;
            *owned.prepared.lock() = Some(prepared);
            Ok(())
        };
        threads::spawn_blocking(prepare).await.map_err(|error| store::Error::Dir(error.to_string()))?
    }

    pub fn take_prepared(&self) -> Option<PreparedSnapshot> {
        self.0.as_ref()?.prepared.lock().take()
    }

    /// Returns the snapshot's disk and directory, or `None` if it has no files.
    pub fn location(&self) -> Option<(Arc<dyn Disk>, PathBuf)> {
        self.0.as_ref().map(|owned| (owned.disk.clone(), owned.path.clone()))
    }

    pub fn source(&self) -> u64 {
        self.0.as_ref().map(|owned| owned.source).unwrap_or_default()
    }
}

impl fmt::Debug for OwnedDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnedDir").field("path", &self.path).field("source", &self.source).finish_non_exhaustive()
    }
}

impl Drop for OwnedDir {
    fn drop(&mut self) {
        let (disk, path) = (self.disk.clone(), std::mem::take(&mut self.path));
        let prepared = self.prepared.get_mut().take();
        threads::clean_up(move || {
            drop(prepared);
            remove(&*disk, &path);
        });
    }
}

/// Removes a directory. If this fails, the next start removes it.
fn remove(disk: &dyn Disk, dir: &Path) {
    if let Err(error) = disk.remove_dir_all(dir) {
        tracing::warn!(path = %dir.display(), %error, "failed to remove a snapshot directory");
    }
}

pub struct Builder {
    store: Store,
    /// Directory for snapshots to send. It must be on the store's file system, so that hard links work.
    dir: PathBuf,
    newest: Arc<Mutex<Option<SnapshotMeta>>>,
}

impl Builder {
    pub(crate) fn new(store: Store, dir: PathBuf, newest: Arc<Mutex<Option<SnapshotMeta>>>) -> Self {
        Self { store, dir, newest }
    }

    /// Creates a RocksDB checkpoint to send to a follower.
    pub(crate) async fn checkpoint(&self) -> io::Result<Snapshot> {
        let store = self.store.clone();
        let path = next_checkpoint_dir(&self.dir);
        let target = path.clone();
        let copy = move || {
            let copied = store.checkpoint(&target).inspect_err(|error| {
                store.corruption().report(error);
                remove(&*store.disk(), &target);
            });
            copied.map_err(io::Error::other)
        };
        let copy = blocking(copy).await?;
        let meta = SnapshotMeta {
            last_log_id: types::log_id(copy.applied),
            last_membership: stored_membership(copy.membership)?,
        };
        *self.newest.lock() = Some(meta.clone());
        Ok(Snapshot { meta, snapshot: SnapshotDir::owned(self.store.disk(), path, copy.source) })
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotDir;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let store = self.store.clone();
        let (flushed, membership) = blocking(move || {
            let flushed = store.flush().map_err(io::Error::other)?;
            // Read the membership after the flush. openraft allows a membership newer than the snapshot, but an older
            // one would lose a membership change when the Raft log is purged.
            Ok((flushed, store.membership()))
        })
        .await?;
        let meta =
            SnapshotMeta { last_log_id: types::log_id(flushed), last_membership: stored_membership(membership)? };
        *self.newest.lock() = Some(meta.clone());
        Ok(Snapshot { meta, snapshot: SnapshotDir::without_files() })
    }
}

/// Runs `work` on the blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    threads::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Returns a path that this process hasn't used. Each start removes the directories of earlier processes.
fn next_checkpoint_dir(dir: &Path) -> PathBuf {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    dir.join(format!("{SENT_PREFIX}{number}"))
}
