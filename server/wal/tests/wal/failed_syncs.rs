//! Fsync failures followed by a process restart without a reboot, so that the page cache holds data that isn't on disk.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use quorate_machine::disk::{Fault, Operation};

const SEGMENT_BYTES: u64 = 4096;

#[derive(Debug, Clone)]
enum Action {
    Append {
        count: u64,
        bytes: usize,
    },
    Write,
    /// A disk operation fails while queued commands are written.
    FailWriting(InjectedFault),
    /// The process restarts.
    Restart,
    /// The process restarts, and an operation fails during recovery.
    FailStarting(InjectedFault),
    PowerLoss {
        seed: u64,
    },
}

#[derive(Debug, Clone)]
struct InjectedFault {
    operation: Operation,
    after: u64,
}

fn action() -> impl Strategy<Value = Action> {
    let failing = || {
        let operation =
            prop_oneof![4 => Just(Operation::Sync), 1 => Just(Operation::SyncDir), 1 => Just(Operation::Write)];
        (operation, 0..4_u64).prop_map(|(operation, after)| InjectedFault { operation, after })
    };
    prop_oneof![
        6 => (1..5_u64, 0..900_usize).prop_map(|(count, bytes)| Action::Append { count, bytes }),
        4 => Just(Action::Write),
        3 => failing().prop_map(Action::FailWriting),
        2 => Just(Action::Restart),
        2 => failing().prop_map(Action::FailStarting),
        3 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
    ]
}

/// A WAL, and the entries that it must keep.
struct Harness {
    log: TestWal,
    pending: BTreeMap<u64, Vec<Entry>>,
    durable: BTreeMap<u64, Entry>,
}

impl Harness {
    fn start(&mut self, disk: &MemoryDisk) -> Result<(), TestCaseError> {
        disk.set_fault(None);
        let opened = TestWal::open(disk, SEGMENT_BYTES, 0);
        prop_assert!(opened.is_ok(), "{:?}", opened.err());
        self.log = opened?;
        let found: BTreeMap<u64, Entry> =
            self.log.all().into_iter().map(|entry| (entry.position.index, entry)).collect();
        for (index, entry) in &self.durable {
            prop_assert_eq!(found.get(index), Some(entry), "entry {} is lost", index);
        }
        self.pending.clear();
        // Raft treats all recovered entries as durable.
        self.durable = found;
        Ok(())
    }

    fn append(&mut self, term: u64, count: u64, bytes: usize) {
        let next = self.log.wal.last().index + 1;
        let entries: Vec<Entry> = (next..next + count).map(|index| entry(term, index, &"d".repeat(bytes))).collect();
        // The append is rejected if an earlier I/O error has poisoned the WAL.
        let number = self.log.next_command;
        if self.log.append(&entries).is_ok() {
            self.pending.insert(number, entries);
        }
    }

    fn write(&mut self) {
        self.log.writer.step();
        for (number, result) in self.log.acks.lock().drain(..) {
            let entries = self.pending.remove(&number).unwrap_or_default();
            if result.is_ok() {
                self.durable.extend(entries.into_iter().map(|entry| (entry.position.index, entry)));
            }
        }
    }
}

fn fail(disk: &MemoryDisk, InjectedFault { operation, after }: InjectedFault) {
    disk.set_fault(Some(Fault { operation, after, error: std::io::ErrorKind::Other }));
}

fn check(seed: u64, actions: Vec<Action>) -> Result<(), TestCaseError> {
    let log = TestWal::new(SEGMENT_BYTES, 0);
    log.disk.set_survivors(model::random_survivors(seed));
    let mut harness = Harness { log, pending: BTreeMap::new(), durable: BTreeMap::new() };
    for (term, action) in (1..).zip(actions) {
        let disk = harness.log.disk.clone();
        match action {
            Action::Append { count, bytes } => harness.append(term, count, bytes),
            Action::Write => harness.write(),
            Action::FailWriting(failing) => {
                fail(&disk, failing);
                harness.write();
                disk.set_fault(None);
            }
            Action::Restart => harness.start(&disk)?,
            Action::FailStarting(failing) => {
                fail(&disk, failing);
                // Ignore the result: recovery may finish before the fault fires.
                drop(TestWal::open(&disk, SEGMENT_BYTES, 0));
                harness.start(&disk)?;
            }
            Action::PowerLoss { seed } => {
                let disk = disk.crash(model::random_survivors(seed));
                disk.set_survivors(model::random_survivors(seed.rotate_left(7)));
                harness.start(&disk)?;
            }
        }
    }
    let disk = harness.log.disk.crash(|| false);
    harness.start(&disk)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn acked_entries_survive_fsync_failures(seed in any::<u64>(), actions in prop::collection::vec(action(), 1..40)) {
        check(seed, actions)?;
    }
}

#[test]
fn recovery_rewrites_data_left_in_page_cache_by_failed_fsync() {
    let mut log = TestWal::new(1 << 20, 0);
    log.append(&[entry(1, 1, "a")]).unwrap();
    log.disk.set_fault(Some(Fault { operation: Operation::Sync, after: 0, error: std::io::ErrorKind::Other }));
    assert_eq!(log.writer.step(), Step::Stopped);
    let log = TestWal::open(&log.disk, 1 << 20, 0).unwrap();
    assert_eq!(log.recovered.last, at(1, 1));
    assert_eq!(TestWal::open(&log.disk.crash(|| false), 1 << 20, 0).unwrap().recovered.last, at(1, 1));
}

#[test]
fn recovery_does_not_rewrite_entries_known_to_be_fsynced() {
    let mut log = TestWal::new(1 << 20, 0);
    for index in 1..=50 {
        log.append(&[entry(1, index, &"v".repeat(1000))]).unwrap();
        log.writer.step();
    }
    let before = log.disk.written_bytes();
    let log = TestWal::open(&log.disk, 1 << 20, 0).unwrap();
    assert_eq!(log.recovered.last, at(1, 50));
    let written = log.disk.written_bytes() - before;
    // Recovery may write only the final CRC record (16 bytes) and the offset in `synced.tmp` (24 bytes).
    assert!((1..=16 + 24).contains(&written), "{written}");
}
