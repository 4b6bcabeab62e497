//! Tests of the WAL on a simulated disk that may lose everything that wasn't fsynced.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "in a test, that is the report")]

mod commands;
mod corruption;
mod failed_syncs;
mod faults;
mod model;
mod summaries;
mod threads;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_format::position::Position;
use quorate_machine::disk::{self, Disk, MemoryDisk};
use quorate_wal::*;

const METADATA: Metadata = Metadata { node_id: 0x8e9e_05c5_2164_694d, cluster_id: 0xcdf8_18194e3a8c32 };

/// An in-memory WAL whose writer the test steps manually.
struct TestWal {
    disk: MemoryDisk,
    wal: Wal,
    writer: Writer,
    recovered: Recovered,
    /// Results of the callbacks, in the order of their calls.
    acks: Arc<Mutex<Vec<Ack>>>,
    next_command: u64,
}

/// Number of the command, and the result that its callback received.
type Ack = (u64, Result<(), String>);

fn dir() -> PathBuf {
    PathBuf::from("/member/wal")
}

fn options(disk: &MemoryDisk, segment_bytes: u64, tail_bytes: usize) -> Options {
    Options { segment_bytes, tail_bytes, disk: Arc::new(disk.clone()), ..Options::default() }
}

fn at(term: u64, index: u64) -> Position {
    Position { term, index }
}

fn entry(term: u64, index: u64, data: &str) -> Entry {
    Entry { kind: EntryKind::Normal, position: at(term, index), data: Bytes::copy_from_slice(data.as_bytes()) }
}

fn state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState { term, vote, commit, vote_committed: vote != 0 }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// Returns a disk that has a parent directory and a new WAL in it.
fn new_disk(segment_bytes: u64) -> MemoryDisk {
    let disk = MemoryDisk::default();
    disk.create_dir(Path::new("/member")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    Wal::write_new(&dir(), METADATA, &[], &options(&disk, segment_bytes, 1 << 20)).unwrap();
    disk
}

impl TestWal {
    fn new(segment_bytes: u64, tail_bytes: usize) -> Self {
        Self::open(&new_disk(segment_bytes), segment_bytes, tail_bytes).unwrap()
    }

    /// Returns a WAL whose segments of 1 KiB hold the durable entries 1 to 60.
    fn with_several_segments() -> Self {
        let mut log = Self::new(1024, 0);
        log.append(&(1..=60).map(|index| entry(1, index, &"v".repeat(50))).collect::<Vec<_>>()).unwrap();
        log.writer.step();
        log
    }

    fn open(disk: &MemoryDisk, segment_bytes: u64, tail_bytes: usize) -> Result<Self, Error> {
        Self::open_with(disk, options(disk, segment_bytes, tail_bytes))
    }

    fn open_with(disk: &MemoryDisk, options: Options) -> Result<Self, Error> {
        let (wal, recovered, writer) = Wal::open_without_thread(&dir(), options)?;
        Ok(Self { disk: disk.clone(), wal, writer, recovered, acks: Arc::default(), next_command: 0 })
    }

    /// Returns a callback that records its number and result.
    fn callback(&mut self) -> impl FnOnce(std::io::Result<()>) + Send + 'static {
        let number = self.next_command;
        self.next_command += 1;
        let acks = self.acks.clone();
        move |result| acks.lock().push((number, result.map_err(|error| error.to_string())))
    }

    fn append(&mut self, entries: &[Entry]) -> Result<(), Error> {
        let done = self.callback();
        block_on(self.wal.append(entries.to_vec(), done))
    }

    fn save_state(&mut self, state: HardState) -> Result<(), Error> {
        let done = self.callback();
        block_on(self.wal.save_state(state, done))
    }

    fn purge(&mut self, position: Position) {
        let done = self.callback();
        block_on(self.wal.purge_through(position, done)).unwrap();
    }

    fn all(&self) -> Vec<Entry> {
        self.wal.read(self.wal.first_index()..u64::MAX, usize::MAX).unwrap()
    }

    fn acked(&self) -> Vec<u64> {
        self.acks.lock().iter().map(|(number, _)| *number).collect()
    }

    fn segments(&self) -> Vec<String> {
        segments(&self.disk)
    }
}

fn segments(disk: &MemoryDisk) -> Vec<String> {
    disk.list(&dir()).unwrap().into_iter().filter(|name| name.ends_with(".wal")).collect()
}
