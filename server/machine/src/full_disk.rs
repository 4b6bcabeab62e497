//! Writers on a full disk wait until there is space again, and a disk counts as full before its last byte is used.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::fs::statvfs;

/// Most that one compaction of the store's tables writes before it deletes the tables that it replaces. Deleted rows keep their space
/// until there is room for this. The store sets RocksDB's limits by it.
pub const REWRITE_BYTES: u64 = 128 << 20;
/// Rows that the store may have in memory and still has to write.
const UNWRITTEN_BYTES: u64 = 48 << 20;
/// What a member writes between two checks of its disk.
const BURST_BYTES: u64 = 16 << 20;
/// Free space below which a disk counts as full.
const NEEDED_BYTES: u64 = UNWRITTEN_BYTES + REWRITE_BYTES + BURST_BYTES;
/// Two segments of the log, without which it can't continue.
const LOG_BYTES: u64 = 2 * 64_000_000;
/// Size of the reserve, which the member frees when the disk is full.
const RESERVED_BYTES: u64 = 32 << 20;

/// Stands for the space of a disk whose size is unknown. Sums with it don't overflow.
const UNKNOWN_BYTES: u64 = 1 << 60;

const AGAIN: Duration = Duration::from_millis(200);

/// Whether writers wait when the disk is full, instead of failing. All clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct Patience(Arc<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    is_allowed: Mutex<bool>,
    ended: Condvar,
    /// Whether the log waits for space.
    holds_up_log: AtomicBool,
    /// Whether there is no room for the log's next segment.
    lacks_segment: AtomicBool,
    /// Whether the log's current segment is almost used up.
    ends_segment: AtomicBool,
    needs_restart: AtomicBool,
    /// Whether writers wait for a restart. Otherwise they fail.
    awaits_restart: AtomicBool,
}

impl Patience {
    pub fn new() -> Self {
        Self(Arc::new(Waiting { is_allowed: Mutex::new(true), ..Waiting::default() }))
    }

    /// Makes waiting writers fail, because the member stops.
    pub fn end(&self) {
        *self.0.is_allowed.lock() = false;
        self.0.ended.notify_all();
    }

    /// Waits for a short time. Returns false if the writer must give up.
    pub fn wait(&self) -> bool {
        let mut is_allowed = self.0.is_allowed.lock();
        if *is_allowed {
            self.0.ended.wait_for(&mut is_allowed, AGAIN);
        }
        *is_allowed
    }

    /// Records whether the log waits for space. Until it continues, it takes no entries.
    pub fn hold_up_log(&self, waits: bool) {
        self.0.holds_up_log.store(waits, Ordering::Relaxed);
    }

    pub fn holds_up_log(&self) -> bool {
        self.0.holds_up_log.load(Ordering::Relaxed)
    }

    /// Records whether there is no room for the log's next segment. The current one takes entries until it is used up.
    pub fn lack_segment(&self, lacks: bool) {
        self.0.lacks_segment.store(lacks, Ordering::Relaxed);
    }

    pub fn lacks_segment(&self) -> bool {
        self.0.lacks_segment.load(Ordering::Relaxed)
    }

    /// Records whether the log's current segment is almost used up.
    pub fn end_segment(&self, ends: bool) {
        self.0.ends_segment.store(ends, Ordering::Relaxed);
    }

    /// Returns whether the log needs its last room for deletes and compactions.
    pub fn has_short_log(&self) -> bool {
        self.lacks_segment() && self.0.ends_segment.load(Ordering::Relaxed)
    }

    /// Waits until the process ends, for writers that can't repeat a failed write. The process restarts when there is space.
    /// Returns at once before [`expect_restarts`](Self::expect_restarts).
    pub fn wait_for_restart(&self) {
        self.0.needs_restart.store(true, Ordering::Relaxed);
        while self.0.awaits_restart.load(Ordering::Relaxed) {
            if !self.wait() {
                return;
            }
        }
    }

    /// Makes writers wait for restarts. Call this when the jobs of a running member begin: nothing else restarts it.
    pub fn expect_restarts(&self) {
        self.0.awaits_restart.store(true, Ordering::Relaxed);
    }

    /// Asks for a restart for a writer that must not wait, because it holds a lock. Other writers don't wait any more either.
    pub fn fail_until_restart(&self) {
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

/// Returns whether the disk has room for `bytes` more without being full.
pub fn has_room(folder: &Path, bytes: u64) -> bool {
    Space::of(folder).map_or(true, |space| !Space { free: space.free.saturating_sub(bytes), ..space }.is_full(false))
}

/// Space of a disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    pub size: u64,
    pub free: u64,
}

impl Space {
    pub fn of(folder: &Path) -> io::Result<Self> {
        let disk = statvfs(folder)?;
        // A file system reserves blocks for root, so that its programs can continue when others have filled it.
        let free = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
        Ok(Self::of_blocks(disk.f_blocks, free, disk.f_frsize))
    }

    fn of_blocks(size: u64, free: u64, block_bytes: u64) -> Self {
        match size.saturating_mul(block_bytes) {
            // The file system reports no size, as ramfs and some FUSE file systems do. Only a failed write shows that it is full.
            0 => Self { size: UNKNOWN_BYTES, free: UNKNOWN_BYTES },
            size => Self { size, free: free.saturating_mul(block_bytes) },
        }
    }

    /// Returns the free space below which the disk counts as full. On a small disk, this is half of what the log leaves and a
    /// little more, so that a compaction can write the other half again, and at least a quarter of the disk.
    pub fn needed(self) -> u64 {
        let half = self.size.saturating_sub(LOG_BYTES) / 2;
        (half + BURST_BYTES).max(self.size / 4).min(NEEDED_BYTES)
    }

    /// Returns the size of the reserve.
    pub fn reserved(self) -> u64 {
        RESERVED_BYTES.min(self.size / 8)
    }

    /// Returns whether the disk is large enough for a reserve beside the log.
    pub fn fits_reserve(self) -> bool {
        self.size > LOG_BYTES
    }

    /// Returns whether the disk is full. A disk that was full needs an eighth more free space, so that the result doesn't
    /// change all the time.
    pub fn is_full(self, was_full: bool) -> bool {
        let needed = self.needed();
        self.free < needed + if was_full { needed / 8 } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn a_writer_waits_for_a_restart_only_if_there_can_be_one() {
        let patience = Patience::new();
        let write = || {
            let (patience, (ended, end)) = (patience.clone(), mpsc::sync_channel(1));
            thread::spawn(move || {
                patience.wait_for_restart();
                ended.send(())
            });
            end
        };
        write().recv_timeout(Duration::from_secs(30)).expect("a start isn't held up");
        assert!(patience.needs_restart());
        patience.expect_restarts();
        let waiting = write();
        assert!(waiting.recv_timeout(AGAIN * 2).is_err());
        patience.end();
        waiting.recv_timeout(Duration::from_secs(30)).expect("the end of the process");
    }

    #[test]
    fn a_disk_is_full_before_the_last_byte_and_until_there_is_room_again() {
        let space = |free: u64| Space { size: 1 << 30, free: free << 20 };
        let looks = [(193, false), (191, true), (215, true), (216, false), (193, false)];
        let mut is_full = false;
        for (free, expected) in looks {
            is_full = space(free).is_full(is_full);
            assert_eq!(is_full, expected, "{free}");
        }
    }

    #[test]
    fn a_disk_without_a_size_is_not_full() {
        assert!(!Space::of_blocks(0, 0, 4096).is_full(true) && !Space::of_blocks(100, 100, 0).is_full(true));
        assert!(Space::of_blocks(1 << 20, 0, 4096).is_full(false));
    }

    #[test]
    fn a_small_disk_is_full_with_less_free_space() {
        let needed = |size: u64| Space { size: size << 20, free: 0 }.needed() >> 20;
        assert_eq!([100, 256, 400, 600, 10_000].map(needed), [25, 82, 154, 192, 192]);
    }
}
