//! Decides when to take a snapshot, so that the log can be purged.
//!
//! A snapshot is a flush of the store. etcd takes one every `--snapshot-count` entries. Under load, this would write
//! many tiny files, so a busy member waits for `UNFLUSHED_ENTRIES`. Replaying that many after a crash takes well under
//! a second. Large entries cause an earlier snapshot, see [`WalExcess`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::purge_schedule::PurgeSchedule;
use crate::adapter::Adapter;
use crate::local::Local;
use crate::options::Options;
use crate::storage::wal_limit::WalExcess;

/// Number of entries after which even a busy member takes a snapshot.
const UNFLUSHED_ENTRIES: u64 = 200_000;
/// A member that applied at least this many entries since the last check is busy, and delays its snapshot until
/// `UNFLUSHED_ENTRIES`.
const BUSY_ENTRIES: u64 = 5_000;
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The inputs of the snapshot decision.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index of the last entry in the newest snapshot.
    pub snapshot: u64,
    /// Whether a follower is receiving or has just received a snapshot, and so needs the entries after it.
    pub is_log_needed: bool,
}

#[derive(Debug)]
pub struct SnapshotSchedule {
    snapshot_count: u64,
    /// The applied index at the previous check.
    last_applied: Option<u64>,
}

impl SnapshotSchedule {
    pub fn new(snapshot_count: u64) -> Self {
        Self { snapshot_count, last_applied: None }
    }

    /// Returns whether to take a snapshot now. Expects at least one call in each [`CHECK_INTERVAL`] in which
    /// entries were applied.
    pub fn is_due(&mut self, progress: Progress) -> bool {
        let Progress { applied, snapshot, is_log_needed } = progress;
        let is_busy = applied - self.last_applied.unwrap_or(applied) >= BUSY_ENTRIES;
        self.last_applied = Some(applied);
        let unflushed = applied.saturating_sub(snapshot);
        let is_enough = unflushed >= self.snapshot_count && (!is_busy || unflushed >= UNFLUSHED_ENTRIES);
        // While a follower catches up from an earlier snapshot, a new one would allow no purge.
        is_enough && !is_log_needed
    }
}

/// Starts a task that takes snapshots and purges the log, until Raft shuts down.
pub fn start(raft: &Arc<Adapter>, local: &Local, options: &Options) {
    let &Options { snapshot_count, catchup_entries, purge_batch, .. } = options;
    let mut purges = PurgeSchedule::new(catchup_entries, purge_batch);
    let (wal, store) = (local.wal.clone(), local.store.clone());
    let (mut applied, transport) = (local.applied.clone(), local.transport.clone());
    let (raft, mut schedule) = (Arc::downgrade(raft), SnapshotSchedule::new(snapshot_count));
    tokio::spawn(async move {
        loop {
            // Large entries fill several segments within one interval, which a small disk has no space for.
            let _ = tokio::time::timeout(CHECK_INTERVAL, wal.rotated()).await;
            let Some(raft) = raft.upgrade() else { return };
            let progress = Progress {
                applied: applied.borrow().index,
                snapshot: raft.snapshot_index(),
                is_log_needed: transport.needs_entries_after_snapshot(),
            };
            let excess = WalExcess::find(&wal, &store, catchup_entries, progress.applied, progress.is_log_needed);
            let is_due = schedule.is_due(progress) || excess.index > progress.snapshot;
            if is_due && raft.take_snapshot().await.is_err() {
                return;
            }
            let purged = wal.purged().index;
            if let Some(index) = purges.next(progress, excess, purged)
                && raft.purge_through(index).await.is_err()
            {
                return;
            }
            transport.overdue_purge.store(excess.overdue_index.min(progress.snapshot), Ordering::Relaxed);
            drop(raft);
            // Sleep until the next entry is applied, unless a postponed snapshot or purge needs another check.
            let is_pending = is_due
                || purges.is_pending(purged)
                || progress.is_log_needed
                || progress.applied.saturating_sub(progress.snapshot) >= snapshot_count;
            if !is_pending && applied.wait_for(|at| at.index > progress.applied).await.is_err() {
                return;
            }
        }
    });
}
