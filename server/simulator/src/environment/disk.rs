//! A machine's simulated disk, which holds the member's WAL, store and snapshots in transit.
//!
//! WAL writes have latency: they become durable, and are acknowledged, only when the disk completes them. While the
//! disk is full, the WAL blocks, as in production. The store and snapshots may still be writable ([`Space`]).

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus as consensus;
use quorate_machine::disk::{self, Disk as _, Fault, MemoryDisk, Operation};
use quorate_member::data_dir::{self, DataDir, OUTGOING_PREFIX};
use quorate_wal::{self as wal, Entry, HardState, Metadata, Wal, Writer};

use crate::Time;
use crate::environment::database::{Databases, TABLE};
use crate::environment::kernel;
use crate::random::Random;

/// The data directory.
pub const ROOT: &str = "/";
/// The member's directory. Snapshots are in it too.
pub const MEMBER: &str = "/member";
const LOG: &str = "/member/wal";
/// Where the WAL directory is moved while its volume is unmounted.
const UNMOUNTED: &str = "/unmounted";
const STORE: &str = "/member/store";
const SEGMENT: &str = ".wal";
/// Small, so that the WAL rotates segments often.
const SEGMENT_BYTES: u64 = 4 << 10;
/// Small, so that entries are often read from disk instead of the in-memory tail.
const TAIL_BYTES: usize = 4 << 10;
/// Disk operations in an ordinary WAL batch, and in one that rotates the segment.
const BATCH_OPERATIONS: u64 = 4;
const SEGMENT_OPERATIONS: u64 = 16;

/// Free space on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    Enough,
    /// The disk counts as full, but the store can still be written.
    Little,
    /// Files can neither grow nor be created.
    Nothing,
}

/// A transient storage fault that leaves all data intact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// Reads of WAL segments fail with an I/O error.
    LogUnreadable,
    /// Reads of WAL segments and of the metadata files in the member directory fail.
    AllUnreadable,
    /// The WAL directory is an empty mount point.
    LogUnmounted,
}

/// The WAL's writer, which the simulator steps manually. `None` while no process has the WAL open.
pub type LogWriter = Rc<RefCell<Option<Writer>>>;

pub struct Disk {
    random: Random,
    files: MemoryDisk,
    /// The storage engine of the current process.
    databases: Databases,
    writer: LogWriter,
    /// Time when the queued WAL writes complete.
    done: Option<Time>,
    space: Space,
    /// Latency range of one batch of WAL writes.
    fastest: Duration,
    slowest: Duration,
    /// Time when the last fault was healed. `None` while operations may fail.
    healed: Option<Time>,
    /// An earlier copy of all files, for a disk rollback.
    copy: Option<MemoryDisk>,
}

impl Disk {
    const FASTEST: Duration = Duration::from_micros(100);
    /// Maximum latency of a healthy disk.
    pub const HEALTHY: Duration = Duration::from_millis(4);

    /// Creates a disk with a new WAL that contains the entries `first`.
    pub fn new(random: Random, metadata: Metadata, first: &[Entry]) -> Result<Self, wal::Error> {
        let (files, folder) = (MemoryDisk::default(), Path::new(MEMBER));
        let made = files.create_dir(folder).and_then(|()| files.sync_dir(Path::new(ROOT)));
        made.map_err(|source| wal::Error::Io { action: "create", path: folder.to_owned(), source })?;
        Wal::write_new(Path::new(LOG), metadata, first, &log_options(Arc::new(files.clone())))?;
        Ok(Self::with_files(random, files))
    }

    /// Returns another disk with everything that is durable on this one.
    pub fn duplicate(&self, random: Random) -> Self {
        Self::with_files(random, self.files.crash(|| false))
    }

    fn with_files(mut random: Random, files: MemoryDisk) -> Self {
        let mut choice = random.split();
        files.set_survivors(move || choice.chance(50));
        Self {
            random,
            databases: Databases::new(files.clone()),
            files,
            writer: LogWriter::default(),
            done: None,
            space: Space::Enough,
            fastest: Self::FASTEST,
            slowest: Self::HEALTHY,
            healed: Some(Time::ZERO),
            copy: None,
        }
    }

    /// Returns the data directory.
    pub fn folder(&self) -> Result<DataDir, data_dir::Error> {
        DataDir::open_on(Arc::new(self.files.clone()), Path::new(ROOT))
    }

    /// Returns the slot in which a process stores its WAL writer.
    pub fn log_writer(&self) -> LogWriter {
        self.writer.clone()
    }

    /// Creates the storage engine for a new process.
    pub fn open_databases(&mut self) -> Databases {
        self.databases = Databases::new(self.files.clone());
        self.databases.clone()
    }

    /// Returns the Raft hard state that would survive a power loss right now.
    pub fn durable_state(&self) -> Result<HardState, wal::Error> {
        let files = self.files.crash(|| false);
        let (_, recovered, _) = Wal::open_by_hand(Path::new(LOG), log_options(Arc::new(files)))?;
        Ok(recovered.state.unwrap_or_default())
    }

    /// Returns whether the member is sending or receiving a snapshot.
    pub fn has_snapshot(&self) -> bool {
        let names = self.files.list(Path::new(MEMBER)).unwrap_or_default();
        names.iter().any(|name| name.starts_with(OUTGOING_PREFIX) || consensus::is_incoming_snapshot(name))
    }

    /// Returns when the current WAL write completes. Starts one if the WAL has queued writes.
    pub fn due(&mut self) -> Option<Time> {
        if self.is_writing() && !self.is_full() && self.done.is_none() {
            self.done = Some(kernel::now() + self.random.time(self.fastest, self.slowest));
        }
        self.done.filter(|_| !self.is_full())
    }

    /// Returns whether the WAL has pending writes.
    pub fn is_writing(&self) -> bool {
        self.writer.borrow().as_ref().is_some_and(Writer::has_work)
    }

    /// Completes the current WAL write if it is due.
    pub fn work(&mut self) {
        if !self.is_full() && self.done.take_if(|done| *done <= kernel::now()).is_some() {
            self.write_log();
        }
    }

    fn write_log(&mut self) {
        if let Some(writer) = &mut *self.writer.borrow_mut() {
            writer.step();
        }
    }

    /// Returns whether the WAL's in-memory tail exceeds its size limit.
    pub fn has_long_tail(&self) -> bool {
        self.writer.borrow().as_ref().is_some_and(|writer| writer.memory_bytes() > TAIL_BYTES)
    }

    pub fn set_pace(&mut self, slowest: Duration) {
        (self.fastest, self.slowest) = (Self::FASTEST, slowest);
    }

    /// Gives every batch of WAL writes roughly this latency.
    pub fn set_steady_pace(&mut self, pace: Duration) {
        (self.fastest, self.slowest) = (pace, pace + Self::HEALTHY);
    }

    /// Starts a storage outage. The process must be stopped.
    pub fn begin_outage(&mut self, outage: Outage) -> io::Result<()> {
        self.healed = None;
        if outage != Outage::LogUnmounted {
            return self.set_unreadable(outage, true);
        }
        self.files.rename(Path::new(LOG), Path::new(UNMOUNTED))?;
        self.files.create_dir(Path::new(LOG))?;
        self.files.sync_dir(Path::new(MEMBER))
    }

    pub fn end_outage(&mut self, outage: Outage) -> io::Result<()> {
        self.heal();
        match outage {
            Outage::LogUnmounted => {
                self.files.rename(Path::new(UNMOUNTED), Path::new(LOG))?;
                self.files.sync_dir(Path::new(MEMBER))
            }
            Outage::LogUnreadable | Outage::AllUnreadable => self.set_unreadable(outage, false),
        }
    }

    fn set_unreadable(&self, outage: Outage, is_unreadable: bool) -> io::Result<()> {
        let folders = if outage == Outage::AllUnreadable { &[LOG, MEMBER][..] } else { &[LOG] };
        for folder in folders.iter().map(Path::new) {
            let paths = self.files.list(folder)?.into_iter().map(|name| folder.join(name));
            let mut files = paths.filter(|path| self.files.list(path).is_err());
            files.try_for_each(|path| self.files.set_unreadable(&path, is_unreadable))?;
        }
        Ok(())
    }

    /// Makes the next fsync fail.
    pub fn fail_next_sync(&mut self) {
        self.healed = None;
        self.files.set_fault(Some(Fault { operation: Operation::Sync, after: 0, error: io::ErrorKind::Other }));
    }

    /// Makes the next checkpoint of the store fail.
    pub fn fail_next_copy(&self) {
        self.databases.fail_next_copy(true);
    }

    pub fn set_space(&mut self, space: Space) {
        self.space = space;
        self.healed = self.healed.filter(|_| space == Space::Enough);
        self.files.set_full(space == Space::Nothing);
    }

    pub fn is_full(&self) -> bool {
        self.space != Space::Enough
    }

    /// Heals fsync and checkpoint failures, a pending crash point, a full disk and high latency.
    pub fn heal(&mut self) {
        self.files.set_fault(None);
        self.databases.fail_next_copy(false);
        self.files.kill_after(None);
        self.set_space(Space::Enough);
        self.set_pace(Self::HEALTHY);
        self.healed.get_or_insert(kernel::now());
    }

    /// Returns whether the disk has been free of faults since `time`.
    pub fn has_worked_since(&self, time: Time) -> bool {
        self.healed.is_some_and(|healed| healed <= time)
    }

    /// Flips a bit in the WAL. The process must be stopped. Returns false if there is no WAL.
    pub fn damage_log(&mut self) -> io::Result<bool> {
        self.flip_bit(Path::new(LOG), SEGMENT)
    }

    /// Flips a bit in one of the store's SST files, and makes a row unreadable for the running process. Returns false
    /// if there are no SST files.
    pub fn damage_store(&mut self) -> io::Result<bool> {
        let store = Path::new(STORE);
        let Some(rows) = self.files.list(store).unwrap_or_default().pop() else { return Ok(false) };
        let is_damaged = self.flip_bit(&store.join(rows), TABLE)?;
        if is_damaged {
            self.databases.break_row(self.random.number() as usize);
        }
        Ok(is_damaged)
    }

    /// Returns the directory of a snapshot that is being sent.
    pub fn outgoing_snapshot(&self) -> Option<PathBuf> {
        let folder = Path::new(MEMBER);
        let names = self.files.list(folder).unwrap_or_default();
        names.into_iter().find(|name| name.starts_with(OUTGOING_PREFIX)).map(|name| folder.join(name))
    }

    /// Flips a bit in an SST file of an outgoing snapshot. The store may share the file through a hard link. Returns
    /// false if there is no such file.
    pub fn damage_outgoing_snapshot(&mut self) -> io::Result<bool> {
        self.outgoing_snapshot().map_or(Ok(false), |snapshot| self.flip_bit(&snapshot, TABLE))
    }

    fn flip_bit(&mut self, folder: &Path, suffix: &str) -> io::Result<bool> {
        let names = self.files.list(folder).unwrap_or_default();
        let names: Vec<&str> = names.iter().map(String::as_str).filter(|name| name.ends_with(suffix)).collect();
        let Some(path) = self.random.pick(&names).map(|name| folder.join(name)) else { return Ok(false) };
        let mut bytes = self.files.content(&path)?;
        // Skip the preallocated zeros at the end of a WAL segment.
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default() as u64 + 1;
        let bit = self.random.below(8 * used) as usize;
        if let Some(byte) = bytes.get_mut(bit / 8) {
            *byte ^= 1 << (bit % 8);
        }
        self.files.overwrite(&path, bytes)?;
        Ok(true)
    }

    /// Deletes files permanently. The process must be stopped.
    pub fn lose(&self, lost: Lost) -> io::Result<()> {
        let path = match lost {
            Lost::Segment => return self.lose_segment(),
            Lost::Log => LOG,
            Lost::Store => STORE,
        };
        self.files.remove_dir_all(Path::new(path))?;
        self.files.sync_dir(Path::new(MEMBER))
    }

    fn lose_segment(&self) -> io::Result<()> {
        let log = Path::new(LOG);
        let newest = self.files.list(log)?.into_iter().filter(|name| name.ends_with(SEGMENT)).max();
        newest.map_or(Ok(()), |name| self.files.remove_file(&log.join(name)))?;
        self.files.sync_dir(log)?;
        // An empty directory would look like an unmounted volume, for which a member waits longer than a recovery phase
        // lasts.
        if self.files.crash(|| false).list(log)?.is_empty() { self.lose(Lost::Log) } else { Ok(()) }
    }

    /// Saves a copy of all durable data for a later rollback.
    pub fn copy(&mut self) {
        self.copy = Some(self.files.crash(|| false));
    }

    /// Rolls the whole disk back to the saved copy. The process must be stopped.
    pub fn restore_copy(&mut self) {
        if let Some(copy) = self.copy.take() {
            self.replace_files(copy);
        }
    }

    /// Rolls only the WAL back to the saved copy. The process must be stopped.
    pub fn restore_log(&mut self) -> io::Result<()> {
        let (Some(copy), log) = (self.copy.take(), Path::new(LOG)) else { return Ok(()) };
        self.files.remove_dir_all(log)?;
        self.files.create_dir(log)?;
        for path in copy.list(log)?.into_iter().map(|name| log.join(name)) {
            self.files.write(&path, &copy.content(&path)?)?.sync_all()?;
        }
        self.files.sync_dir(log)?;
        self.files.sync_dir(Path::new(MEMBER))
    }

    /// Sets a crash point: after this many more operations, the disk rejects all others.
    pub fn cut_off_after(&self, operations: u64) {
        self.files.kill_after(Some(operations));
    }

    /// Returns whether the crash point was reached. The caller must then crash the process.
    pub fn is_cut_off(&self) -> bool {
        self.files.is_killed()
    }

    /// Drops the queued writes of a killed process. Completed writes survive in the page cache, even without an fsync.
    pub fn end_process(&mut self) {
        self.writer.take();
        self.done = None;
        self.files.kill_after(None);
    }

    /// Performs only part of the queued WAL writes, to simulate a power loss between any two disk operations.
    pub fn write_last(&mut self) {
        if !self.is_cut_off() {
            let most = if self.random.chance(50) { BATCH_OPERATIONS } else { SEGMENT_OPERATIONS };
            let operations = self.random.below(most);
            self.cut_off_after(operations);
            self.write_log();
        }
    }

    /// Drops a random part of all data that wasn't fsynced. The process must be stopped.
    pub fn lose_power(&mut self) {
        self.end_process();
        let mut choice = self.random.split();
        let after = self.files.crash(|| choice.chance(50));
        self.replace_files(after);
    }

    fn replace_files(&mut self, files: MemoryDisk) {
        let mut choice = self.random.split();
        files.set_survivors(move || choice.chance(50));
        files.set_full(self.space == Space::Nothing);
        self.files = files;
    }
}

/// Files that a fault deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    Log,
    /// The newest WAL segment.
    Segment,
    Store,
}

pub fn log_options(disk: Arc<dyn disk::Disk>) -> wal::Options {
    wal::Options { segment_bytes: SEGMENT_BYTES, tail_bytes: TAIL_BYTES, disk, ..wal::Options::default() }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::executor::block_on;
    use quorate_format::position::Position;
    use quorate_wal::EntryKind;

    use super::*;

    impl Disk {
        fn open_log(&mut self) -> Result<Wal, wal::Error> {
            let (log, _, writer) = Wal::open_by_hand(Path::new(LOG), log_options(Arc::new(self.files.clone())))?;
            self.writer.replace(Some(writer));
            Ok(log)
        }
    }

    fn disk(seed: u64) -> Disk {
        Disk::new(Random::new(seed), Metadata { node_id: 1, cluster_id: 1 }, &[]).unwrap()
    }

    #[test]
    fn vote_is_not_durable_until_disk_completes_write() {
        let mut disk = disk(1);
        let log = disk.open_log().unwrap();
        let vote = HardState { term: 3, vote: 2, ..HardState::default() };
        block_on(log.save_state(vote, drop)).unwrap();
        assert_eq!(disk.durable_state().unwrap(), HardState::default());
        disk.write_log();
        assert_eq!(disk.durable_state().unwrap(), vote);
    }

    #[test]
    fn wal_tail_corruption_is_detected_after_power_loss_and_restart() {
        let entry = |index| {
            let (kind, position) = (EntryKind::Normal, Position::new(1, index));
            Entry { kind, position, data: Bytes::from(vec![0; 600]) }
        };
        let mut noticed = 0;
        for seed in 0..300 {
            let mut disk = disk(seed);
            let log = disk.open_log().unwrap();
            block_on(log.append((1..=3).map(entry).collect(), drop)).unwrap();
            disk.write_log();
            disk.lose_power();
            disk.open_log().unwrap();
            disk.end_process();
            assert!(disk.damage_log().unwrap());
            match disk.open_log() {
                // The flip may hit an unused bit, such as padding.
                Ok(log) => assert_eq!(log.last().index, 3, "{seed}"),
                Err(error) => noticed += u64::from(error.is_loss()),
            }
        }
        assert!(noticed > 200, "{noticed}");
    }
}
