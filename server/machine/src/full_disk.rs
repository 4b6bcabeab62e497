//! Full-disk (ENOSPC) handling: the free-space threshold below which a disk counts as full, and a gate that blocks
//! writers until space is freed.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::fs::statvfs;

/// What one RocksDB compaction writes before it deletes its input files, unless compactions lag. The space of deleted
/// rows can only be reclaimed while this much is free. The store derives RocksDB's limits from it.
pub const SST_COMPACTION_BYTES: u64 = 128 << 20;
/// Maximum size of the store's unflushed memtables.
const MEMTABLE_BYTES: u64 = 48 << 20;
/// Allowance for what a member writes between two free-space checks.
const BURST_BYTES: u64 = 16 << 20;
/// Free space below which a disk counts as full.
const MIN_FREE_BYTES: u64 = MEMTABLE_BYTES + SST_COMPACTION_BYTES + BURST_BYTES;
/// Two WAL segments, the minimum that the WAL needs to operate.
const MIN_WAL_BYTES: u64 = 2 * 64_000_000;
/// Size of the reserve (ballast) file, which the member frees when the disk is full.
const RESERVED_BYTES: u64 = 32 << 20;

/// Placeholder size for a file system that reports no size. Small enough that additions don't overflow.
const UNKNOWN_BYTES: u64 = 1 << 60;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Blocks writers while the disk is full, and tracks what they are waiting for. With the `Default` gate, writers fail
/// instead. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct DiskFullGate(Arc<GateState>);

#[derive(Debug, Default)]
struct GateState {
    may_block: Mutex<bool>,
    shutdown: Condvar,
    /// Whether the WAL is blocked waiting for free space.
    is_wal_blocked: AtomicBool,
    /// Whether there is no space to preallocate the next WAL segment.
    lacks_next_segment: AtomicBool,
    /// Whether the current WAL segment is almost full.
    is_segment_almost_full: AtomicBool,
    needs_restart: AtomicBool,
    /// Whether `wait_for_restart` blocks. If false, it returns at once and the write fails.
    awaits_restart: AtomicBool,
}

impl DiskFullGate {
    pub fn new() -> Self {
        Self(Arc::new(GateState { may_block: Mutex::new(true), ..GateState::default() }))
    }

    /// Wakes all blocked writers and makes them fail. Called on shutdown.
    pub fn shut_down(&self) {
        *self.0.may_block.lock() = false;
        self.0.shutdown.notify_all();
    }

    /// Blocks for one retry interval. Returns false if the writer must fail instead of retrying.
    pub fn wait(&self) -> bool {
        let mut may_block = self.0.may_block.lock();
        if *may_block {
            self.0.shutdown.wait_for(&mut may_block, RETRY_INTERVAL);
        }
        *may_block
    }

    /// Records whether the WAL is blocked waiting for free space. A blocked WAL accepts no entries.
    pub fn set_wal_blocked(&self, is_blocked: bool) {
        self.0.is_wal_blocked.store(is_blocked, Ordering::Relaxed);
    }

    pub fn is_wal_blocked(&self) -> bool {
        self.0.is_wal_blocked.load(Ordering::Relaxed)
    }

    /// Records whether there is no space for the next WAL segment. The current segment accepts entries until it is
    /// full.
    pub fn set_lacks_next_segment(&self, lacks: bool) {
        self.0.lacks_next_segment.store(lacks, Ordering::Relaxed);
    }

    pub fn lacks_next_segment(&self) -> bool {
        self.0.lacks_next_segment.load(Ordering::Relaxed)
    }

    /// Records whether the current WAL segment is almost full.
    pub fn set_segment_almost_full(&self, is_almost_full: bool) {
        self.0.is_segment_almost_full.store(is_almost_full, Ordering::Relaxed);
    }

    /// Returns true if the current WAL segment is almost full and the disk has no space for another one. The rest of
    /// the segment must then be saved for requests that free space: deletes and compactions.
    pub fn is_wal_almost_full(&self) -> bool {
        self.lacks_next_segment() && self.0.is_segment_almost_full.load(Ordering::Relaxed)
    }

    /// Handles a write that hit a full disk and can't be retried. Requests a restart of the member, which happens once
    /// space is free, and blocks until shutdown. Doesn't block before [`enable_restarts`](Self::enable_restarts) is
    /// called.
    pub fn wait_for_restart(&self) {
        self.0.needs_restart.store(true, Ordering::Relaxed);
        while self.0.awaits_restart.load(Ordering::Relaxed) {
            if !self.wait() {
                return;
            }
        }
    }

    /// Enables blocking in [`wait_for_restart`](Self::wait_for_restart). Call it when the member's background jobs
    /// start, because only they perform the restart.
    pub fn enable_restarts(&self) {
        self.0.awaits_restart.store(true, Ordering::Relaxed);
    }

    /// Requests a restart of the member after a write hit a full disk. Unlike `wait_for_restart`, it doesn't block, so
    /// the caller may hold a lock. It also unblocks the threads in `wait_for_restart`.
    pub fn request_restart(&self) {
        self.0.needs_restart.store(true, Ordering::Relaxed);
        self.0.awaits_restart.store(false, Ordering::Relaxed);
    }

    pub fn needs_restart(&self) -> bool {
        self.0.needs_restart.load(Ordering::Relaxed)
    }
}

/// Returns whether the disk or the user's quota is full.
pub fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub fn is_cause_of(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.any(|cause| cause.downcast_ref().is_some_and(is_out_of_space))
}

/// Returns whether `bytes` more can be written before the disk counts as full.
pub fn has_free_space(dir: &Path, bytes: u64) -> bool {
    DiskSpace::from_path(dir)
        .map_or(true, |space| !DiskSpace { free: space.free.saturating_sub(bytes), ..space }.is_full(false))
}

/// The disk space that RocksDB's compactions take for a while.
#[derive(Debug, Clone, Copy, Default)]
pub struct CompactionSpace {
    /// Size of the files that are still being written or are obsolete.
    pub temporary_bytes: u64,
    /// Size of the files that the next compaction of level 0 may rewrite. No option of RocksDB limits it.
    pub pending_bytes: u64,
}

/// Capacity and free space of a file system, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct DiskSpace {
    pub size: u64,
    pub free: u64,
}

impl DiskSpace {
    pub fn from_path(dir: &Path) -> io::Result<Self> {
        crate::threads::debug_assert_may_block();
        let disk = statvfs(dir)?;
        // Root can also use the file system's reserved blocks.
        let free = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
        Ok(Self::from_blocks(disk.f_blocks, free, disk.f_frsize))
    }

    fn from_blocks(size: u64, free: u64, block_bytes: u64) -> Self {
        match size.saturating_mul(block_bytes) {
            // The file system reports no size, as ramfs and some FUSE file systems do. Only a failed write shows that
            // it is full.
            0 => Self { size: UNKNOWN_BYTES, free: UNKNOWN_BYTES },
            size => Self { size, free: free.saturating_mul(block_bytes) },
        }
    }

    /// Returns the free space below which the disk counts as full. On a large disk, this is `MIN_FREE_BYTES`.
    ///
    /// A small disk needs only enough free space for RocksDB to rewrite all data once. That is a little over half of
    /// the space that the WAL doesn't use, but at least a quarter of the disk.
    pub fn min_free(self) -> u64 {
        let half = self.size.saturating_sub(MIN_WAL_BYTES) / 2;
        (half + BURST_BYTES).max(self.size / 4).min(MIN_FREE_BYTES)
    }

    /// Returns the size of the reserve file.
    pub fn reserved(self) -> u64 {
        RESERVED_BYTES.min(self.size / 8)
    }

    /// Returns whether the disk is large enough for a reserve file in addition to the WAL.
    pub fn fits_reserve(self) -> bool {
        self.size > MIN_WAL_BYTES
    }

    /// Returns whether the disk is full, with hysteresis against flapping: a full disk needs an eighth more free space
    /// to recover.
    pub fn is_full(self, was_full: bool) -> bool {
        let min_free = self.min_free();
        self.free < min_free + if was_full { min_free / 8 } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn wait_for_restart_blocks_only_once_restarts_are_enabled() {
        let gate = DiskFullGate::new();
        let write = || {
            let (gate, (ended, end)) = (gate.clone(), mpsc::sync_channel(1));
            thread::spawn(move || {
                gate.wait_for_restart();
                ended.send(())
            });
            end
        };
        write().recv_timeout(Duration::from_secs(30)).expect("startup must not block");
        assert!(gate.needs_restart());
        gate.enable_restarts();
        let waiting = write();
        assert!(waiting.recv_timeout(RETRY_INTERVAL * 2).is_err());
        gate.shut_down();
        waiting.recv_timeout(Duration::from_secs(30)).expect("shutdown must release the writer");
    }

    #[test]
    fn disk_full_threshold_has_hysteresis() {
        let space = |free: u64| DiskSpace { size: 1 << 30, free: free << 20 };
        let samples = [(193, false), (191, true), (215, true), (216, false), (193, false)];
        let mut is_full = false;
        for (free, expected) in samples {
            is_full = space(free).is_full(is_full);
            assert_eq!(is_full, expected, "{free}");
        }
    }

    #[test]
    fn file_system_reporting_no_size_is_never_full() {
        assert!(
            !DiskSpace::from_blocks(0, 0, 4096).is_full(true) && !DiskSpace::from_blocks(100, 100, 0).is_full(true)
        );
        assert!(DiskSpace::from_blocks(1 << 20, 0, 4096).is_full(false));
    }

    #[test]
    fn disk_full_threshold_is_lower_on_small_disks() {
        let min_free = |size: u64| DiskSpace { size: size << 20, free: 0 }.min_free() >> 20;
        assert_eq!([100, 256, 400, 600, 10_000].map(min_free), [25, 82, 154, 192, 192]);
    }
}
