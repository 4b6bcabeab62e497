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

use futures::executor::block_on;
use quorate_consensus as consensus;
use quorate_machine::disk::{self, Disk as _, Fault, MemoryDisk, Operation};
use quorate_member::data_dir::{self, DataDir, OUTGOING_PREFIX};
use quorate_wal::{self as wal, Entry, HardState, Metadata, Wal, Writer};

use crate::Time;
use crate::environment::database::{FakeEngine, SST_SUFFIX};
use crate::environment::kernel;
use crate::random::Random;

/// The data directory.
pub const DATA_DIR: &str = "/";
/// The member directory, which also holds snapshots in transit.
pub const MEMBER_DIR: &str = "/member";
const WAL_DIR: &str = "/member/wal";
/// Where the WAL directory is moved while its volume is unmounted.
const UNMOUNTED_WAL_DIR: &str = "/unmounted";
const STORE_DIR: &str = "/member/store";
const SEGMENT_SUFFIX: &str = ".wal";
/// Small, so that the WAL rotates segments often.
const SEGMENT_BYTES: u64 = 4 << 10;
/// Small, so that entries are often read from disk instead of the in-memory tail.
const TAIL_BYTES: usize = 4 << 10;
/// Approximate number of disk operations in one batch of WAL writes, without and with a segment rotation. A simulated
/// power loss strikes after a random number of operations below one of these.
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
    WalUnreadable,
    /// Reads of WAL segments and of the metadata files in the member directory fail.
    AllUnreadable,
    /// The WAL directory is an empty mount point.
    WalUnmounted,
}

/// The WAL's writer, which the simulator steps manually. `None` while no process has the WAL open.
pub type WalWriterSlot = Rc<RefCell<Option<Writer>>>;

pub struct Disk {
    random: Random,
    files: MemoryDisk,
    /// The storage engine of the current process.
    engine: FakeEngine,
    writer: WalWriterSlot,
    /// Time when the queued WAL writes complete.
    completes_at: Option<Time>,
    space: Space,
    /// Latency range of one batch of WAL writes.
    min_latency: Duration,
    max_latency: Duration,
    /// Time when the last fault was healed. `None` while operations may fail.
    healthy_since: Option<Time>,
    /// An earlier copy of all files, for a disk rollback.
    copy: Option<MemoryDisk>,
}

impl Disk {
    const MIN_LATENCY: Duration = Duration::from_micros(100);
    /// Maximum latency of a healthy disk.
    pub const HEALTHY_LATENCY: Duration = Duration::from_millis(4);

    /// Creates a disk with a new WAL that contains the entries `first`.
    pub fn new(random: Random, metadata: Metadata, first: &[Entry]) -> Result<Self, wal::Error> {
        let (files, dir) = (MemoryDisk::default(), Path::new(MEMBER_DIR));
        let created = files.create_dir(dir).and_then(|()| files.sync_dir(Path::new(DATA_DIR)));
        created.map_err(|source| wal::Error::Io { action: "create", path: dir.to_owned(), source })?;
        Wal::write_new(Path::new(WAL_DIR), metadata, first, &wal_options(Arc::new(files.clone())))?;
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
            engine: FakeEngine::new(files.clone()),
            files,
            writer: WalWriterSlot::default(),
            completes_at: None,
            space: Space::Enough,
            min_latency: Self::MIN_LATENCY,
            max_latency: Self::HEALTHY_LATENCY,
            healthy_since: Some(Time::ZERO),
            copy: None,
        }
    }

    pub fn data_dir(&self) -> Result<DataDir, data_dir::Error> {
        DataDir::open_on(Arc::new(self.files.clone()), Path::new(DATA_DIR))
    }

    /// Returns the slot in which a process stores its WAL writer.
    pub fn wal_writer(&self) -> WalWriterSlot {
        self.writer.clone()
    }

    /// Creates the storage engine for a new process.
    pub fn new_engine(&mut self) -> FakeEngine {
        self.engine = FakeEngine::new(self.files.clone());
        self.engine.clone()
    }

    /// Saves a Raft hard state in the WAL. The process must be stopped.
    pub fn save_state(&self, state: HardState) -> Result<(), wal::Error> {
        let (wal, _, mut writer) =
            Wal::open_without_thread(Path::new(WAL_DIR), wal_options(Arc::new(self.files.clone())))?;
        block_on(wal.save_state(state, drop))?;
        writer.step();
        Ok(())
    }

    /// Returns the Raft hard state that would survive a power loss right now.
    pub fn durable_state(&self) -> Result<HardState, wal::Error> {
        let files = self.files.crash(|| false);
        let (_, recovered, _) = Wal::open_without_thread(Path::new(WAL_DIR), wal_options(Arc::new(files)))?;
        Ok(recovered.state.unwrap_or_default())
    }

    /// Returns whether the member is sending or receiving a snapshot.
    pub fn has_snapshot(&self) -> bool {
        let names = self.files.list(Path::new(MEMBER_DIR)).unwrap_or_default();
        names.iter().any(|name| name.starts_with(OUTGOING_PREFIX) || consensus::is_incoming_snapshot(name))
    }

    /// Returns when the current WAL write completes. Starts one if the WAL has queued writes.
    pub fn due(&mut self) -> Option<Time> {
        if self.is_writing() && !self.is_full() && self.completes_at.is_none() {
            self.completes_at = Some(kernel::now() + self.random.duration(self.min_latency, self.max_latency));
        }
        self.completes_at.filter(|_| !self.is_full())
    }

    /// Returns whether the WAL has pending writes.
    pub fn is_writing(&self) -> bool {
        self.writer.borrow().as_ref().is_some_and(Writer::has_work)
    }

    /// Completes the current WAL write if it is due.
    pub fn complete_due_write(&mut self) {
        if !self.is_full() && self.completes_at.take_if(|completes_at| *completes_at <= kernel::now()).is_some() {
            self.step_wal();
        }
    }

    fn step_wal(&mut self) {
        if let Some(writer) = &mut *self.writer.borrow_mut() {
            writer.step();
        }
    }

    /// Returns whether the WAL's in-memory tail exceeds its size limit.
    pub fn exceeds_tail_limit(&self) -> bool {
        self.writer.borrow().as_ref().is_some_and(|writer| writer.memory_bytes() > TAIL_BYTES)
    }

    pub fn set_max_latency(&mut self, max_latency: Duration) {
        (self.min_latency, self.max_latency) = (Self::MIN_LATENCY, max_latency);
    }

    /// Gives every batch of WAL writes roughly this latency.
    pub fn set_fixed_latency(&mut self, latency: Duration) {
        (self.min_latency, self.max_latency) = (latency, latency + Self::HEALTHY_LATENCY);
    }

    /// Starts a storage outage. The process must be stopped.
    pub fn start_outage(&mut self, outage: Outage) -> io::Result<()> {
        self.healthy_since = None;
        if outage != Outage::WalUnmounted {
            return self.set_unreadable(outage, true);
        }
        self.files.rename(Path::new(WAL_DIR), Path::new(UNMOUNTED_WAL_DIR))?;
        self.files.create_dir(Path::new(WAL_DIR))?;
        self.files.sync_dir(Path::new(MEMBER_DIR))
    }

    pub fn end_outage(&mut self, outage: Outage) -> io::Result<()> {
        self.heal();
        match outage {
            Outage::WalUnmounted => {
                self.files.rename(Path::new(UNMOUNTED_WAL_DIR), Path::new(WAL_DIR))?;
                self.files.sync_dir(Path::new(MEMBER_DIR))
            }
            Outage::WalUnreadable | Outage::AllUnreadable => self.set_unreadable(outage, false),
        }
    }

    fn set_unreadable(&self, outage: Outage, is_unreadable: bool) -> io::Result<()> {
        let dirs = if outage == Outage::AllUnreadable { &[WAL_DIR, MEMBER_DIR][..] } else { &[WAL_DIR] };
        for dir in dirs.iter().map(Path::new) {
            let paths = self.files.list(dir)?.into_iter().map(|name| dir.join(name));
            let mut files = paths.filter(|path| self.files.list(path).is_err());
            files.try_for_each(|path| self.files.set_unreadable(&path, is_unreadable))?;
        }
        Ok(())
    }

    /// Makes the next fsync fail.
    pub fn fail_next_sync(&mut self) {
        self.healthy_since = None;
        self.files.set_fault(Some(Fault { operation: Operation::Sync, after: 0, error: io::ErrorKind::Other }));
    }

    /// Makes the next checkpoint of the store fail.
    pub fn fail_next_checkpoint(&self) {
        self.engine.fail_next_checkpoint(true);
    }

    /// Returns whether the fault of [`fail_next_checkpoint`](Self::fail_next_checkpoint) is still pending.
    pub fn fails_next_checkpoint(&self) -> bool {
        self.engine.fails_next_checkpoint()
    }

    pub fn set_space(&mut self, space: Space) {
        self.space = space;
        self.healthy_since = self.healthy_since.filter(|_| space == Space::Enough);
        self.files.set_full(space == Space::Nothing);
    }

    pub fn is_full(&self) -> bool {
        self.space != Space::Enough
    }

    /// Heals fsync and checkpoint failures, a pending crash point, a full disk and high latency.
    pub fn heal(&mut self) {
        self.files.set_fault(None);
        self.engine.fail_next_checkpoint(false);
        self.files.kill_after(None);
        self.set_space(Space::Enough);
        self.set_max_latency(Self::HEALTHY_LATENCY);
        self.healthy_since.get_or_insert(kernel::now());
    }

    /// Returns whether the disk has been free of faults since `time`.
    pub fn is_healthy_since(&self, time: Time) -> bool {
        self.healthy_since.is_some_and(|healthy_since| healthy_since <= time)
    }

    /// Flips a bit in the WAL. The process must be stopped. Returns false if there is no WAL.
    pub fn corrupt_wal(&mut self) -> io::Result<bool> {
        self.flip_bit(Path::new(WAL_DIR), SEGMENT_SUFFIX)
    }

    /// Flips a bit in one of the store's SST files, and makes a row unreadable for the running process. Returns false
    /// if there are no SST files.
    pub fn corrupt_store(&mut self) -> io::Result<bool> {
        let store = Path::new(STORE_DIR);
        let Some(rows) = self.files.list(store).unwrap_or_default().pop() else { return Ok(false) };
        let is_corrupt = self.flip_bit(&store.join(rows), SST_SUFFIX)?;
        if is_corrupt {
            self.engine.corrupt_row(self.random.next_u64() as usize);
        }
        Ok(is_corrupt)
    }

    /// Returns the directory of a snapshot that is being sent.
    pub fn outgoing_snapshot(&self) -> Option<PathBuf> {
        let dir = Path::new(MEMBER_DIR);
        let names = self.files.list(dir).unwrap_or_default();
        names.into_iter().find(|name| name.starts_with(OUTGOING_PREFIX)).map(|name| dir.join(name))
    }

    /// Flips a bit in an SST file of an outgoing snapshot. The store may share the file through a hard link. Returns
    /// false if there is no such file.
    pub fn corrupt_outgoing_snapshot(&mut self) -> io::Result<bool> {
        self.outgoing_snapshot().map_or(Ok(false), |snapshot| self.flip_bit(&snapshot, SST_SUFFIX))
    }

    fn flip_bit(&mut self, dir: &Path, suffix: &str) -> io::Result<bool> {
        let names = self.files.list(dir).unwrap_or_default();
        let names: Vec<&str> = names.iter().map(String::as_str).filter(|name| name.ends_with(suffix)).collect();
        let Some(path) = self.random.pick(&names).map(|name| dir.join(name)) else { return Ok(false) };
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
    pub fn lose(&self, lost: LostFiles) -> io::Result<()> {
        let path = match lost {
            LostFiles::Segment => return self.lose_segment(),
            LostFiles::Wal => WAL_DIR,
            LostFiles::Store => STORE_DIR,
        };
        self.files.remove_dir_all(Path::new(path))?;
        self.files.sync_dir(Path::new(MEMBER_DIR))
    }

    fn lose_segment(&self) -> io::Result<()> {
        let wal = Path::new(WAL_DIR);
        let newest = self.files.list(wal)?.into_iter().filter(|name| name.ends_with(SEGMENT_SUFFIX)).max();
        newest.map_or(Ok(()), |name| self.files.remove_file(&wal.join(name)))?;
        self.files.sync_dir(wal)?;
        // If no WAL file is left, delete the WAL directory too. A member treats an empty one as a volume that isn't
        // mounted yet, and would wait for it so long that the liveness checks fail.
        if self.files.crash(|| false).list(wal)?.is_empty() { self.lose(LostFiles::Wal) } else { Ok(()) }
    }

    /// Saves a copy of all durable data for a later rollback.
    pub fn save_copy(&mut self) {
        self.copy = Some(self.files.crash(|| false));
    }

    /// Rolls the whole disk back to the saved copy. The process must be stopped.
    pub fn roll_back(&mut self) {
        if let Some(copy) = self.copy.take() {
            self.replace_files(copy);
        }
    }

    /// Rolls only the WAL back to the saved copy. The process must be stopped.
    pub fn roll_back_wal(&mut self) -> io::Result<()> {
        let (Some(copy), wal) = (self.copy.take(), Path::new(WAL_DIR)) else { return Ok(()) };
        self.files.remove_dir_all(wal)?;
        self.files.create_dir(wal)?;
        for path in copy.list(wal)?.into_iter().map(|name| wal.join(name)) {
            self.files.write(&path, &copy.content(&path)?)?.sync_all()?;
        }
        self.files.sync_dir(wal)?;
        self.files.sync_dir(Path::new(MEMBER_DIR))
    }

    /// Sets a crash point: after this many more operations, the disk rejects all others.
    pub fn crash_after(&self, operations: u64) {
        self.files.kill_after(Some(operations));
    }

    /// Returns whether the crash point was reached. The caller must then crash the process.
    pub fn reached_crash_point(&self) -> bool {
        self.files.is_killed()
    }

    /// Drops the queued writes of a killed process. Completed writes survive in the page cache, even without an fsync.
    pub fn on_process_exit(&mut self) {
        self.writer.take();
        self.completes_at = None;
        self.files.kill_after(None);
    }

    /// Performs only part of the queued WAL writes, to simulate a power loss between any two disk operations.
    pub fn write_partially(&mut self) {
        if !self.reached_crash_point() {
            let max_operations = if self.random.chance(50) { BATCH_OPERATIONS } else { SEGMENT_OPERATIONS };
            let operations = self.random.below(max_operations);
            self.crash_after(operations);
            self.step_wal();
        }
    }

    /// Drops a random part of all data that wasn't fsynced. The process must be stopped.
    pub fn lose_power(&mut self) {
        self.on_process_exit();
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
pub enum LostFiles {
    Wal,
    /// The newest WAL segment.
    Segment,
    Store,
}

pub fn wal_options(disk: Arc<dyn disk::Disk>) -> wal::Options {
    wal::Options { segment_bytes: SEGMENT_BYTES, tail_bytes: TAIL_BYTES, disk, ..wal::Options::default() }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_format::position::Position;
    use quorate_wal::EntryKind;

    use super::*;

    impl Disk {
        fn open_wal(&mut self) -> Result<Wal, wal::Error> {
            let (wal, _, writer) =
                Wal::open_without_thread(Path::new(WAL_DIR), wal_options(Arc::new(self.files.clone())))?;
            self.writer.replace(Some(writer));
            Ok(wal)
        }
    }

    fn disk(seed: u64) -> Disk {
        Disk::new(Random::new(seed), Metadata { node_id: 1, cluster_id: 1 }, &[]).unwrap()
    }

    #[test]
    fn vote_is_not_durable_until_disk_completes_write() {
        let mut disk = disk(1);
        let wal = disk.open_wal().unwrap();
        let vote = HardState { term: 3, vote: 2, ..HardState::default() };
        block_on(wal.save_state(vote, drop)).unwrap();
        assert_eq!(disk.durable_state().unwrap(), HardState::default());
        disk.step_wal();
        assert_eq!(disk.durable_state().unwrap(), vote);
    }

    #[test]
    fn wal_tail_corruption_is_detected_after_power_loss_and_restart() {
        let entry = |index| {
            let (kind, position) = (EntryKind::Normal, Position::new(1, index));
            Entry { kind, position, data: Bytes::from(vec![0; 600]) }
        };
        let mut detected = 0;
        for seed in 0..300 {
            let mut disk = disk(seed);
            let wal = disk.open_wal().unwrap();
            block_on(wal.append((1..=3).map(entry).collect(), drop)).unwrap();
            disk.step_wal();
            disk.lose_power();
            disk.open_wal().unwrap();
            disk.on_process_exit();
            assert!(disk.corrupt_wal().unwrap());
            match disk.open_wal() {
                // The flip may hit an unused bit, such as padding.
                Ok(wal) => assert_eq!(wal.last().index, 3, "{seed}"),
                Err(error) => detected += u64::from(error.is_data_loss()),
            }
        }
        assert!(detected > 200, "{detected}");
    }
}
