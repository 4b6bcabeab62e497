//! Disk-full handling: free space checks and the reserve (ballast) file.
//!
//! A member rejects requests that grow the store early enough to leave space for deletes, compactions and a restart. If
//! other files fill the disk, it releases the reserve. Its own writes block until there is free space again.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_machine::disk::RealDisk;
use quorate_machine::full_disk::SST_COMPACTION_BYTES;
pub use quorate_machine::full_disk::{CompactionSpace, DiskFullGate, DiskSpace, is_cause_of, is_out_of_space};
use rustix::fs::{FallocateFlags, fallocate};

use crate::data_dir;

/// The reserve file holds disk space that is released when the disk fills up. Its size divided by this number is held
/// back until the next startup, so that the member can restart even if another process has used the released space.
const STARTUP_RESERVE_DIVISOR: u64 = 5;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Check interval below `LOW_SPACE_BYTES` of free space, which a fast disk could fill within the normal interval.
const LOW_SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const LOW_SPACE_BYTES: u64 = 1 << 30;

/// Monitors free space on the data and WAL disks, and manages the reserve file.
#[derive(Debug)]
pub struct DiskMonitor {
    /// The data directory.
    root: PathBuf,
    data: PathBuf,
    wal: PathBuf,
    /// The reserve file, which is truncated when the disk is full.
    reserve: PathBuf,
    is_full: bool,
}

/// The result of one free space check.
#[derive(Debug, Clone, Copy)]
pub struct DiskStatus {
    pub is_full: bool,
    /// Whether there is enough free space to reopen a store that ran out of it.
    pub can_reopen_store: bool,
    /// Time until the next check.
    pub next_check: Duration,
}

impl DiskStatus {
    /// Returns the result for a disk that can't be checked.
    pub fn failed(was_full: bool) -> Self {
        Self { is_full: was_full, can_reopen_store: false, next_check: CHECK_INTERVAL }
    }
}

impl DiskMonitor {
    /// `wal` is the WAL directory, which may be on a dedicated disk.
    pub fn new(root: &Path, data: &Path, wal: &Path, reserve: PathBuf) -> Self {
        Self { root: root.to_owned(), data: data.to_owned(), wal: wal.to_owned(), reserve, is_full: false }
    }

    /// Checks free space. Creates the reserve if it fits, and releases it if the disk is full.
    pub fn check(&mut self, measure_store: impl FnOnce() -> CompactionSpace) -> io::Result<DiskStatus> {
        let (mut data, mut compaction) = (DiskSpace::from_path(&self.data)?, CompactionSpace::default());
        // Not earlier, because a transfer under many writes needs some space to finish.
        if data.free < data.min_free() / 2 {
            self.give_up_snapshots()?;
        }
        // Compactions matter only when free space is low.
        if self.is_full || data.free < 2 * data.min_free() {
            compaction = measure_store();
            // Measure again: the store may have deleted the temporary files meanwhile.
            data = DiskSpace::from_path(&self.data)?;
        }
        let SpaceDecision { mut is_full, reserve } = decide(data, compaction, self.has_reserve(data), self.is_full);
        match reserve {
            ReserveAction::Keep => {}
            // Another process may have used the space since it was measured.
            ReserveAction::Create => is_full = !self.create_reserve(data.reserved())?,
            ReserveAction::Free => self.release_space(data)?,
        }
        let wal = self.wal_disk();
        self.is_full = is_full || wal.is_some_and(|wal| wal.is_full(self.is_full));
        // Poll quickly when space is low, so that the reserve (ballast) file is released before a store write fails.
        // Once the disk is full and the file is released, polling can slow down again.
        let may_change = !self.is_full || self.has_reserve(data);
        let is_low = may_change && data.free.min(wal.map_or(u64::MAX, |wal| wal.free)) < LOW_SPACE_BYTES;
        Ok(DiskStatus {
            is_full: self.is_full,
            can_reopen_store: data.free > data.reserved() / 2,
            next_check: if is_low { LOW_SPACE_CHECK_INTERVAL } else { CHECK_INTERVAL },
        })
    }

    /// Frees the space that outgoing snapshots take.
    pub fn give_up_snapshots(&self) -> io::Result<()> {
        if remove_replaced_snapshot_files(&self.data)? {
            tracing::warn!("the disk is full: gave up a snapshot for another member, which will ask again");
        }
        Ok(())
    }

    /// Checks free space at startup, and releases the entire reserve if the store needs it to open.
    pub fn free_space_for_startup(&mut self) -> io::Result<()> {
        self.check(CompactionSpace::default)?;
        let data = DiskSpace::from_path(&self.data)?;
        if data.free < data.reserved() / STARTUP_RESERVE_DIVISOR { self.shrink_reserve(data, 0) } else { Ok(()) }
    }

    /// Returns the space on the WAL's disk, or `None` if it shares the data disk or its directory doesn't exist yet.
    fn wal_disk(&self) -> Option<DiskSpace> {
        let device = |dir: &Path| std::fs::metadata(dir).ok().map(|dir| dir.dev());
        if device(&self.wal)? == device(&self.data)? { None } else { DiskSpace::from_path(&self.wal).ok() }
    }

    /// Returns whether the reserve has its full size. An interrupted start may have left a smaller one.
    fn has_reserve(&self, data: DiskSpace) -> bool {
        std::fs::metadata(&self.reserve).is_ok_and(|reserve| reserve.len() >= data.reserved())
    }

    /// Creates the reserve. Returns false if there is no space for it.
    fn create_reserve(&self, bytes: u64) -> io::Result<bool> {
        let file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&self.reserve)?;
        let reserved = match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            // Some file systems don't support `fallocate`.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => file.set_len(bytes),
            done => done.map_err(io::Error::from),
        };
        match reserved {
            Err(error) if is_out_of_space(&error) => {
                std::fs::remove_file(&self.reserve)?;
                Ok(false)
            }
            done => done.map(|()| true),
        }
    }

    /// Frees all but `kept_bytes` of the reserve.
    fn shrink_reserve(&self, data: DiskSpace, kept_bytes: u64) -> io::Result<()> {
        let file = match std::fs::File::options().write(true).open(&self.reserve) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        if file.metadata()?.len() > kept_bytes {
            file.set_len(kept_bytes)?;
            tracing::warn!(free_bytes = data.free, kept_bytes, "the disk is full: freed space of the reserve file");
        }
        Ok(())
    }

    /// Releases most of the reserve, and deletes any old data kept from a member replacement.
    fn release_space(&self, data: DiskSpace) -> io::Result<()> {
        self.shrink_reserve(data, data.reserved() / STARTUP_RESERVE_DIVISOR)?;
        if data_dir::remove_former(&RealDisk::default(), &self.root)? {
            tracing::warn!("the disk is full: deleted the old data that was kept when this member was replaced");
        }
        Ok(())
    }
}

/// An outgoing snapshot consists of hard links, so it takes space only for the SST files that the store has replaced
/// since. Deletes these, so that a slow or frozen receiver can't fill the sender's disk. Returns whether there were any.
///
/// A transfer that still needs one of them fails, and is repeated.
fn remove_replaced_snapshot_files(member_dir: &Path) -> io::Result<bool> {
    let mut links: BTreeMap<_, Vec<PathBuf>> = BTreeMap::new();
    for snapshot in std::fs::read_dir(member_dir)?.flatten() {
        if !snapshot.file_name().to_string_lossy().starts_with(data_dir::SENT_PREFIX) {
            continue;
        }
        // The transfer may end at any time, and remove its directory.
        for file in std::fs::read_dir(snapshot.path()).into_iter().flatten().flatten() {
            if let (Ok(metadata), true) = (file.metadata(), file.path().extension() == Some("sst".as_ref())) {
                links.entry((metadata.ino(), metadata.nlink())).or_default().push(file.path());
            }
        }
    }
    links.retain(|(_, all_links), paths| paths.len() as u64 == *all_links);
    Ok(links.values().flatten().filter(|path| std::fs::remove_file(path).is_ok()).count() > 0)
}

/// Whether the data disk counts as full, and what to do with the reserve file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SpaceDecision {
    is_full: bool,
    reserve: ReserveAction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReserveAction {
    Keep,
    Create,
    Free,
}

/// Decides whether the disk counts as full, and whether to create or release the reserve file. Puts are accepted only
/// with a full-size reserve, or they could use up the space that deletes and compactions need.
///
/// RocksDB's temporary files count as free space, because the headroom for compactions already covers them. A
/// pending compaction that exceeds this headroom needs more.
fn decide(data: DiskSpace, compaction: CompactionSpace, has_reserve: bool, was_full: bool) -> SpaceDecision {
    if data.free < data.reserved() {
        return SpaceDecision { is_full: true, reserve: ReserveAction::Free };
    }
    let is_missing = data.fits_reserve() && !has_reserve;
    let missing_bytes = if is_missing { data.reserved() } else { 0 };
    let excess_bytes = compaction.pending_bytes.saturating_sub(SST_COMPACTION_BYTES);
    let free = (data.free + compaction.temporary_bytes).saturating_sub(missing_bytes + excess_bytes);
    let is_full = DiskSpace { free, ..data }.is_full(was_full);
    SpaceDecision { is_full, reserve: if is_missing && !is_full { ReserveAction::Create } else { ReserveAction::Keep } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_file_is_created_when_disk_has_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = dir.path().join("reserve");
        let mut disks = DiskMonitor::new(dir.path(), dir.path(), &dir.path().join("wal"), reserve.clone());
        assert!(!disks.check(CompactionSpace::default).unwrap().is_full, "tests need some free space");
        assert!(reserve.exists());
        std::fs::write(&reserve, "").unwrap();
        assert!(!disks.check(CompactionSpace::default).unwrap().is_full);
        assert!(reserve.metadata().unwrap().len() > 0, "an unfinished reserve is completed");
    }

    #[test]
    fn only_replaced_sst_files_of_outgoing_snapshots_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let files = ["store/1.sst", "outgoing-checked/2.sst", "outgoing-sent-0/CURRENT", "outgoing-sent-0/3.sst"];
        for file in files.map(path) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "rows").unwrap();
        }
        std::fs::hard_link(path("store/1.sst"), path("outgoing-sent-0/1.sst")).unwrap();
        std::fs::create_dir(path("outgoing-sent-1")).unwrap();
        std::fs::hard_link(path("outgoing-sent-0/3.sst"), path("outgoing-sent-1/3.sst")).unwrap();
        assert_eq!([(); 2].map(|()| remove_replaced_snapshot_files(dir.path()).unwrap()), [true, false]);
        assert_eq!(files.map(|file| path(file).exists()), [true, true, true, false]);
        assert!(path("outgoing-sent-0/1.sst").exists());
    }

    #[test]
    fn full_disk_stays_full_while_a_compaction_needs_its_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let mut disks = DiskMonitor::new(dir.path(), dir.path(), &dir.path().join("wal"), dir.path().join("reserve"));
        disks.is_full = true;
        assert!(disks.check(|| CompactionSpace { temporary_bytes: 0, pending_bytes: 1 << 61 }).unwrap().is_full);
        assert!(!disks.check(CompactionSpace::default).unwrap().is_full);
    }

    const MIB: u64 = 1 << 20;
    /// Size of the SST file from one memtable flush. Two more flushes may follow.
    const SST_BYTES: u64 = 16 * MIB;
    /// Total size of the WAL segments.
    const WAL_BYTES: u64 = 128_000_000;

    /// Simulates a disk that only one member writes to.
    #[derive(Debug)]
    struct DiskModel {
        space: DiskSpace,
        /// Size of the SST files that the running compaction has written so far.
        temporary_bytes: u64,
        has_reserve: bool,
        is_full: bool,
    }

    impl DiskModel {
        fn new(size: u64) -> Self {
            let space = DiskSpace { size, free: size - WAL_BYTES };
            Self { space, temporary_bytes: 0, has_reserve: false, is_full: false }
        }

        /// Runs a free space check, and returns whether puts are accepted.
        fn check(&mut self) -> bool {
            let compaction = CompactionSpace { temporary_bytes: self.temporary_bytes, pending_bytes: 0 };
            let SpaceDecision { is_full, reserve } = decide(self.space, compaction, self.has_reserve, self.is_full);
            let reserved = self.space.reserved();
            match reserve {
                ReserveAction::Create => self.space.free -= reserved,
                ReserveAction::Free if self.has_reserve => self.space.free += reserved,
                ReserveAction::Free | ReserveAction::Keep => {}
            }
            self.has_reserve = reserve == ReserveAction::Create || self.has_reserve && reserve == ReserveAction::Keep;
            self.is_full = is_full;
            !is_full
        }

        fn write(&mut self, bytes: u64) {
            let free = self.space.free.checked_sub(bytes);
            self.space.free = free.unwrap_or_else(|| panic!("no space: {self:?}"));
        }

        /// Simulates one RocksDB compaction: writes new SST files, then deletes the old ones.
        fn compact(&mut self) {
            let reserved = if self.has_reserve { self.space.reserved() } else { 0 };
            let sst_bytes = self.space.size - WAL_BYTES - reserved - self.space.free;
            while self.temporary_bytes < sst_bytes.min(SST_COMPACTION_BYTES) {
                self.write(MIB);
                self.temporary_bytes += MIB;
                self.check();
            }
            self.space.free += std::mem::take(&mut self.temporary_bytes);
        }
    }

    #[test]
    fn flush_and_compaction_have_space_each_time_disk_fills() {
        for size in [256, 400, 512, 1024, 100 * 1024] {
            let mut disk = DiskModel::new(size * MIB);
            for _ in 0..10 {
                while disk.check() {
                    assert!(disk.has_reserve, "{disk:?}");
                    disk.write(SST_BYTES);
                }
                disk.write(2 * SST_BYTES);
                disk.compact();
                assert!(!disk.check(), "{disk:?}");
                // Simulate deletes that free space gradually.
                while !disk.check() {
                    disk.space.free += MIB;
                }
                assert!(disk.has_reserve && disk.space.free >= disk.space.min_free() * 9 / 8, "{disk:?}");
            }
        }
    }

    #[test]
    fn disk_is_full_earlier_while_compactions_lag() {
        let space = DiskSpace { size: 1024 * MIB, free: 250 * MIB };
        let compaction = |mib| CompactionSpace { temporary_bytes: 0, pending_bytes: mib * MIB };
        assert_eq!([128, 200].map(|mib| decide(space, compaction(mib), true, false).is_full), [false, true]);
    }

    #[test]
    fn disk_too_small_for_reserve_still_accepts_writes() {
        let decision = decide(DiskSpace { size: 100 * MIB, free: 30 * MIB }, CompactionSpace::default(), false, false);
        assert_eq!(decision, SpaceDecision { is_full: false, reserve: ReserveAction::Keep });
    }

    #[test]
    fn temporary_compaction_files_count_as_free_space() {
        let space = DiskSpace { size: 1 << 30, free: 100 * MIB };
        let is_full =
            |temporary_bytes| decide(space, CompactionSpace { temporary_bytes, pending_bytes: 0 }, true, false).is_full;
        assert!(is_full(0) && !is_full(100 * MIB));
    }
}
