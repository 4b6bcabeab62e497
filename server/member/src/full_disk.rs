//! Behaviour of a member on a full disk.
//!
//! The member refuses requests that make its data grow while there is still space for deletes, compactions and a
//! restart. If other files fill the disk completely, it deletes a file that has reserved some space. Its own writes
//! wait until there is space again.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_machine::disk::RealDisk;
pub use quorate_machine::full_disk::{Patience, Space, has_room, is_cause_of, is_out_of_space};
use rustix::fs::{FallocateFlags, fallocate};

use crate::data_folder;

/// A running member keeps one in this many bytes of the reserve, so that it can start again if another program takes all the rest.
const START_PART: u64 = 5;

/// Interval between two checks of a disk.
const PACE: Duration = Duration::from_millis(250);
/// Interval if less than `NEAR_BYTES` are free. A fast disk could write that much within the normal interval.
const PACE_WHEN_NEAR: Duration = Duration::from_millis(10);
const NEAR_BYTES: u64 = 1 << 30;

/// The disks that a member uses.
#[derive(Debug)]
pub struct Disks {
    /// The data directory.
    root: PathBuf,
    data: PathBuf,
    log: PathBuf,
    /// File that reserves space. It's deleted when the disk is full.
    reserve: PathBuf,
    is_full: bool,
}

/// Result of a check of the disks.
#[derive(Debug, Clone, Copy)]
pub struct Look {
    pub is_full: bool,
    /// Whether there is enough space to open a store again that ran out of space.
    pub has_some: bool,
    /// Time until the next check.
    pub pause: Duration,
}

impl Look {
    /// Returns the result for a disk that can't be checked.
    pub fn failed(was_full: bool) -> Self {
        Self { is_full: was_full, has_some: false, pause: PACE }
    }
}

impl Disks {
    /// `log` is the directory of the log, which may be on a disk of its own.
    pub fn new(root: &Path, data: &Path, log: &Path, reserve: PathBuf) -> Self {
        Self { root: root.to_owned(), data: data.to_owned(), log: log.to_owned(), reserve, is_full: false }
    }

    /// Checks the free space. Creates the reserve if there is room for it, and frees it if the disk is full. `find_temporary` returns
    /// the size of the files that the store is going to delete.
    pub fn look(&mut self, find_temporary: impl FnOnce() -> u64) -> io::Result<Look> {
        let (mut data, mut temporary_bytes) = (Space::of(&self.data)?, 0);
        // With much free space, the result doesn't matter.
        if data.free < 2 * data.needed() {
            temporary_bytes = find_temporary();
            // The store may have deleted them meanwhile.
            data = Space::of(&self.data)?;
        }
        let Decision { mut is_full, reserve } = decide(data, temporary_bytes, self.has_reserve(data), self.is_full);
        match reserve {
            Reserve::Keep => {}
            // Others may have taken the space meanwhile.
            Reserve::Create => is_full = !self.set_aside(data.reserved())?,
            Reserve::Free => self.give_back(data)?,
        }
        let log = self.log_disk();
        self.is_full = is_full || log.is_some_and(|log| log.is_full(self.is_full));
        // While the reserve exists, frequent checks are needed: it must be freed before the store fails to write.
        let may_change = !self.is_full || self.has_reserve(data);
        let is_near = may_change && data.free.min(log.map_or(u64::MAX, |log| log.free)) < NEAR_BYTES;
        Ok(Look {
            is_full: self.is_full,
            has_some: data.free > data.reserved() / 2,
            pause: if is_near { PACE_WHEN_NEAR } else { PACE },
        })
    }

    /// Checks the free space before a start. Frees the rest of the reserve too, if the disk has less than the store needs to open its files.
    pub fn make_room_for_start(&mut self) -> io::Result<()> {
        self.look(|| 0)?;
        let data = Space::of(&self.data)?;
        if data.free < data.reserved() / START_PART { self.shrink_reserve(data, 0) } else { Ok(()) }
    }

    /// Returns the space of the log's disk, if the log has one of its own. Its directory may not exist yet.
    fn log_disk(&self) -> Option<Space> {
        let device = |folder: &Path| std::fs::metadata(folder).ok().map(|folder| folder.dev());
        if device(&self.log)? == device(&self.data)? { None } else { Space::of(&self.log).ok() }
    }

    /// Returns whether the reserve has its full size. An interrupted start may have left a smaller one.
    fn has_reserve(&self, data: Space) -> bool {
        std::fs::metadata(&self.reserve).is_ok_and(|reserve| reserve.len() >= data.reserved())
    }

    /// Creates the reserve. Returns false if there is no space for it.
    fn set_aside(&self, bytes: u64) -> io::Result<bool> {
        let file = std::fs::File::create(&self.reserve)?;
        let reserved = match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            // Some file systems can't reserve space.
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
    fn shrink_reserve(&self, data: Space, kept_bytes: u64) -> io::Result<()> {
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

    /// Frees the reserve, and deletes other files that the member can do without.
    fn give_back(&self, data: Space) -> io::Result<()> {
        self.shrink_reserve(data, data.reserved() / START_PART)?;
        if data_folder::remove_former(&RealDisk::default(), &self.root)? {
            tracing::warn!("the disk is full: deleted the old data that was kept when this member was replaced");
        }
        Ok(())
    }
}

/// What follows from the free space of the disk with the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Decision {
    is_full: bool,
    reserve: Reserve,
}

/// What to do with the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reserve {
    Keep,
    Create,
    Free,
}

/// Decides whether the disk counts as full, and what happens to the reserve. New keys are accepted only beside a complete reserve.
/// Otherwise, what is written until the next check could take the space that deletes and compactions need.
///
/// Files that the store is going to delete count as free space: they are a part of what a compaction needs, which is set aside already.
fn decide(data: Space, temporary_bytes: u64, has_reserve: bool, was_full: bool) -> Decision {
    if data.free < data.reserved() {
        return Decision { is_full: true, reserve: Reserve::Free };
    }
    let is_missing = data.fits_reserve() && !has_reserve;
    let missing_bytes = if is_missing { data.reserved() } else { 0 };
    let is_full = Space { free: data.free + temporary_bytes - missing_bytes, ..data }.is_full(was_full);
    Decision { is_full, reserve: if is_missing && !is_full { Reserve::Create } else { Reserve::Keep } }
}

#[cfg(test)]
mod tests {
    use quorate_machine::full_disk::REWRITE_BYTES;

    use super::*;

    #[test]
    fn room_is_set_aside_where_there_is_plenty() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = folder.path().join("reserve");
        let mut disks = Disks::new(folder.path(), folder.path(), &folder.path().join("wal"), reserve.clone());
        assert!(!disks.look(|| 0).unwrap().is_full, "tests need some free space");
        assert!(reserve.exists());
        std::fs::write(&reserve, "").unwrap();
        assert!(!disks.look(|| 0).unwrap().is_full);
        assert!(reserve.metadata().unwrap().len() > 0, "an unfinished reserve is completed");
    }

    const MIB: u64 = 1 << 20;
    /// Size of a table that the store writes when a part of its memory is full. Two more may follow.
    const TABLE_BYTES: u64 = 16 * MIB;
    /// The segments of the log.
    const LOG_BYTES: u64 = 128_000_000;

    /// A disk on which only one member writes.
    #[derive(Debug)]
    struct Model {
        space: Space,
        /// Size of the tables that a compaction has written so far.
        temporary_bytes: u64,
        has_reserve: bool,
        is_full: bool,
    }

    impl Model {
        fn new(size: u64) -> Self {
            let space = Space { size, free: size - LOG_BYTES };
            Self { space, temporary_bytes: 0, has_reserve: false, is_full: false }
        }

        /// Returns whether new keys are accepted.
        fn look(&mut self) -> bool {
            let Decision { is_full, reserve } =
                decide(self.space, self.temporary_bytes, self.has_reserve, self.is_full);
            let reserved = self.space.reserved();
            match reserve {
                Reserve::Create => self.space.free -= reserved,
                Reserve::Free if self.has_reserve => self.space.free += reserved,
                Reserve::Free | Reserve::Keep => {}
            }
            self.has_reserve = reserve == Reserve::Create || self.has_reserve && reserve == Reserve::Keep;
            self.is_full = is_full;
            !is_full
        }

        fn write(&mut self, bytes: u64) {
            let free = self.space.free.checked_sub(bytes);
            self.space.free = free.unwrap_or_else(|| panic!("no space: {self:?}"));
        }

        /// Writes the store's tables again, as far as one compaction does, and then deletes the old ones.
        fn compact(&mut self) {
            let reserved = if self.has_reserve { self.space.reserved() } else { 0 };
            let tables = self.space.size - LOG_BYTES - reserved - self.space.free;
            while self.temporary_bytes < tables.min(REWRITE_BYTES) {
                self.write(MIB);
                self.temporary_bytes += MIB;
                self.look();
            }
            self.space.free += std::mem::take(&mut self.temporary_bytes);
        }
    }

    #[test]
    fn the_store_can_write_and_compact_its_tables_however_often_the_disk_fills() {
        for size in [256, 400, 512, 1024, 100 * 1024] {
            let mut disk = Model::new(size * MIB);
            for _ in 0..10 {
                while disk.look() {
                    assert!(disk.has_reserve, "{disk:?}");
                    disk.write(TABLE_BYTES);
                }
                disk.write(2 * TABLE_BYTES);
                disk.compact();
                assert!(!disk.look(), "{disk:?}");
                // Deleted keys return their space bit by bit.
                while !disk.look() {
                    disk.space.free += MIB;
                }
                assert!(disk.has_reserve && disk.space.free >= disk.space.needed() * 9 / 8, "{disk:?}");
            }
        }
    }

    #[test]
    fn a_disk_without_room_for_a_reserve_accepts_keys() {
        let decision = decide(Space { size: 100 * MIB, free: 30 * MIB }, 0, false, false);
        assert_eq!(decision, Decision { is_full: false, reserve: Reserve::Keep });
    }

    #[test]
    fn a_compaction_makes_no_disk_full() {
        let is_full = |temporary| decide(Space { size: 1 << 30, free: 100 * MIB }, temporary, true, false).is_full;
        assert!(is_full(0) && !is_full(100 * MIB));
    }
}
