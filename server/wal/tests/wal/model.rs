//! Model-based tests with random operations and crashes.

use std::ops::{Range, RangeInclusive};

use proptest::prelude::*;

use super::*;
use quorate_machine::disk::{Fault, Operation};

/// A random operation or fault. Its indexes are relative to the current Raft log.
#[derive(Debug, Clone)]
enum Action {
    Append {
        count: u64,
        bytes: usize,
        new_term: bool,
    },
    Truncate {
        dropped: u64,
    },
    Commit {
        lag: u64,
    },
    Vote {
        member: u64,
    },
    Purge {
        kept: u64,
    },
    /// A snapshot from another member, which is newer than the WAL.
    InstallSnapshot {
        ahead: u64,
    },
    Write,
    Read {
        from: u64,
        count: u64,
        limit_bytes: usize,
    },
    Close,
    /// A power loss between two writes.
    Crash {
        seed: u64,
    },
    /// A power loss at an fsync while the queue is written, after `synced` successful fsyncs.
    TornWrite {
        seed: u64,
        synced: u64,
    },
    /// A power loss at any disk operation while the queue is written.
    PowerCut {
        seed: u64,
        operations: u64,
    },
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => (1..6_u64, 0..900_usize, any::<bool>()).prop_map(|(count, bytes, new_term)| Action::Append { count, bytes, new_term }),
        2 => (0..6_u64).prop_map(|dropped| Action::Truncate { dropped }),
        2 => (0..4_u64).prop_map(|lag| Action::Commit { lag }),
        1 => (1..4_u64).prop_map(|member| Action::Vote { member }),
        1 => (0..20_u64).prop_map(|kept| Action::Purge { kept }),
        1 => (1..20_u64).prop_map(|ahead| Action::InstallSnapshot { ahead }),
        6 => Just(Action::Write),
        4 => (0..40_u64, 0..40_u64, 0..5000_usize).prop_map(|(from, count, limit_bytes)| Action::Read { from, count, limit_bytes }),
        1 => Just(Action::Close),
        1 => any::<u64>().prop_map(|seed| Action::Crash { seed }),
        2 => (any::<u64>(), 0..3_u64).prop_map(|(seed, synced)| Action::TornWrite { seed, synced }),
        2 => (any::<u64>(), 0..30_u64).prop_map(|(seed, operations)| Action::PowerCut { seed, operations }),
    ]
}

/// Reference model of the Raft log.
#[derive(Debug, Clone, Default, PartialEq)]
struct ModelLog {
    /// Position directly before the first entry.
    start: Position,
    entries: Vec<Entry>,
    state: Option<HardState>,
}

impl ModelLog {
    fn last(&self) -> Position {
        self.entries.last().map_or(self.start, |entry| entry.position)
    }

    fn truncate(&mut self, index: u64) {
        self.entries.retain(|entry| entry.position.index <= index);
    }

    fn put(&mut self, entry: &Entry) {
        self.truncate(entry.position.index - 1);
        self.entries.push(entry.clone());
    }

    fn purge(&mut self, start: Position, reset: bool) {
        self.entries.retain(|entry| !reset && entry.position.index > start.index);
        self.start = start;
    }

    fn position_of(&self, index: u64) -> Option<Position> {
        [self.start]
            .into_iter()
            .chain(self.entries.iter().map(|entry| entry.position))
            .find(|position| position.index == index)
    }
}

/// Expected content of the WAL, both for callers and on disk.
struct Model {
    visible: ModelLog,
    /// Index of the newest snapshot.
    marked: u64,
    /// Every Raft log that recovery may find after a crash. The first has only the fsynced records, and each later one
    /// has one more unsynced record. Snapshot installs are applied to them, but purges aren't.
    replays: Vec<ModelLog>,
}

impl Model {
    fn record(&mut self, change: impl FnOnce(&mut ModelLog)) {
        let mut next = self.replays.last().cloned().unwrap_or_default();
        change(&mut next);
        self.replays.push(next);
    }

    fn durable(&mut self) {
        self.replays.drain(..self.replays.len() - 1);
    }

    /// Continues from the recovered WAL, which must equal one of the possible states on disk.
    fn recover(&mut self, log: &TestWal) -> Result<(), TestCaseError> {
        let found = ModelLog { start: log.recovered.purged, entries: log.all(), state: log.recovered.state };
        prop_assert_eq!(found.last(), log.recovered.last);
        let fits = |replay: &ModelLog| {
            let mut replay = replay.clone();
            // Purged entries may still be on disk.
            replay.purge(found.start, false);
            // The commit index is written after its batch, so it may be older than the entries.
            let committed = |log_state: &ModelLog| log_state.state.map(|state| HardState { commit: 0, ..state });
            replay.entries == found.entries && committed(&replay) == committed(&found) && replay.last() == found.last()
        };
        prop_assert!(self.replays.iter().any(fits), "found {:?}\nof {:?}", found, self.replays);
        prop_assert!(found.start.index <= self.visible.start.index);
        // Entries up to the recovered commit index must be those that were committed, even if truncated entries have
        // come back.
        let commit = found.state.map_or(0, |state| state.commit);
        prop_assert!(commit <= self.visible.state.map_or(0, |state| state.commit));
        let committed_entries = |log_state: &ModelLog| -> Vec<Entry> {
            let settled = self.visible.start.index + 1..=commit;
            log_state.entries.iter().filter(|entry| settled.contains(&entry.position.index)).cloned().collect()
        };
        prop_assert_eq!(committed_entries(&found), committed_entries(&self.visible));
        let history = self.replays.iter().rev().find(|replay| fits(replay)).cloned().unwrap_or_default();
        self.replays = vec![ModelLog { state: found.state, ..history }];
        self.visible = found;
        self.marked = log.recovered.snapshot.index;
        Ok(())
    }
}

const SEGMENT_BYTES: u64 = 4096;
const TAIL_BYTES: usize = 2000;

/// Returns a function that decides pseudo-randomly, from a seed, which sectors survive.
pub(super) fn random_survivors(seed: u64) -> impl FnMut() -> bool {
    let mut state = seed | 1;
    move || {
        // xorshift64
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        // With some seeds, nearly all sectors survive or nearly all are lost.
        state % 16 < seed % 17
    }
}

/// A WAL, and the model that it must equal.
struct Harness {
    log: TestWal,
    model: Model,
    term: u64,
}

impl Harness {
    fn act(&mut self, action: Action) -> Result<(), TestCaseError> {
        let Position { index: last, .. } = self.model.visible.last();
        match action {
            Action::Append { count, bytes, new_term } => {
                self.term += u64::from(new_term);
                self.append(last + 1..=last + count, bytes);
            }
            Action::Truncate { dropped } => self.truncate(last.saturating_sub(dropped)),
            Action::Commit { lag } => self.commit(last.saturating_sub(lag))?,
            Action::Vote { member } => self.vote(member),
            Action::Purge { kept } => {
                if let Some(position) = self.model.visible.position_of(last.saturating_sub(kept)) {
                    self.log.purge(position);
                    self.model.visible.purge(position, false);
                }
            }
            Action::InstallSnapshot { ahead } => {
                let position = at(self.term, last + ahead);
                self.log.purge(position);
                self.model.visible.purge(position, true);
                self.model.record(|replay| replay.purge(position, true));
            }
            Action::Write => {
                self.log.writer.step();
                self.model.durable();
            }
            Action::Read { from, count, limit_bytes } => {
                let start = self.model.visible.start.index + 1 + from;
                self.read(start..start + count, limit_bytes)?;
            }
            Action::Close => self.close()?,
            Action::Crash { seed } => {
                self.model.replays.truncate(1);
                self.reopen(&self.log.disk.crash(random_survivors(seed)))?;
            }
            Action::TornWrite { seed, synced } => self.tear(seed, synced)?,
            Action::PowerCut { seed, operations } => self.cut_power(seed, operations)?,
        }
        Ok(())
    }

    fn append(&mut self, indexes: RangeInclusive<u64>, bytes: usize) {
        let entries: Vec<Entry> = indexes.map(|index| entry(self.term, index, &"d".repeat(bytes))).collect();
        self.log.append(&entries).unwrap();
        for entry in &entries {
            self.model.visible.put(entry);
            self.model.record(|replay| replay.put(entry));
        }
    }

    fn truncate(&mut self, index: u64) {
        let Model { visible, marked, .. } = &mut self.model;
        let committed = visible.state.map_or(0, |state| state.commit).max(visible.start.index).max(*marked);
        if committed > 0 {
            self.log.wal.truncate_after(committed - 1).unwrap_err();
        }
        let index = index.max(committed);
        self.log.wal.truncate_after(index).unwrap();
        visible.truncate(index);
        // Truncated entries are replaced by the leader of a newer term.
        self.term += 1;
    }

    fn commit(&mut self, index: u64) -> Result<(), TestCaseError> {
        self.log.wal.save_commit_lazily(index);
        if let Some(state) = &mut self.model.visible.state {
            state.commit = state.commit.max(index);
        }
        prop_assert_eq!(self.log.wal.state(), self.model.visible.state);
        Ok(())
    }

    fn vote(&mut self, member: u64) {
        let commit = self.model.visible.state.map_or(0, |state| state.commit);
        let state = HardState { term: self.term, vote: member, commit, vote_committed: false };
        self.log.save_state(state).unwrap();
        self.model.visible.state = Some(state);
        self.model.record(|replay| replay.state = Some(state));
    }

    fn read(&self, range: Range<u64>, limit_bytes: usize) -> Result<(), TestCaseError> {
        let found = self.log.wal.read(range.clone(), limit_bytes).unwrap();
        let entries = self.model.visible.entries.iter();
        let wanted: Vec<Entry> = entries.filter(|entry| range.contains(&entry.position.index)).cloned().collect();
        prop_assert_eq!(&found[..], &wanted[..found.len()]);
        let bytes: usize = found.iter().map(|entry| entry.data.len().max(1)).sum();
        prop_assert!(found.len() <= 1 || bytes <= limit_bytes);
        if let Some(next) = wanted.get(found.len()) {
            prop_assert!(!found.is_empty() && bytes + next.data.len().max(1) > limit_bytes);
        }
        Ok(())
    }

    fn close(&mut self) -> Result<(), TestCaseError> {
        while self.log.writer.step() == Step::Wrote {}
        self.model.durable();
        self.reopen(&self.log.disk.clone())
    }

    fn tear(&mut self, seed: u64, synced: u64) -> Result<(), TestCaseError> {
        self.inject_fault(Operation::Sync, synced);
        // The writes of the failed fsync are lost, as if the power had failed then.
        let before = self.log.disk.clone();
        self.log.writer.step();
        self.reopen(&before.crash(random_survivors(seed)))
    }

    fn cut_power(&mut self, seed: u64, operations: u64) -> Result<(), TestCaseError> {
        self.log.disk.set_survivors(random_survivors(seed.rotate_left(7)));
        self.inject_fault(Operation::Any, operations);
        self.log.writer.step();
        if self.log.acks.lock().iter().all(|(_, result)| result.is_ok()) {
            self.model.durable();
        }
        self.reopen(&self.log.disk.crash(random_survivors(seed)))
    }

    fn inject_fault(&self, operation: Operation, after: u64) {
        self.log.disk.set_fault(Some(Fault { operation, after, error: std::io::ErrorKind::Other }));
    }

    fn reopen(&mut self, disk: &MemoryDisk) -> Result<(), TestCaseError> {
        self.log = open(disk);
        self.model.recover(&self.log)
    }
}

/// Recovery reads each full segment from its summary, unless a power loss has taken that.
fn open(disk: &MemoryDisk) -> TestWal {
    TestWal::open_with(disk, Options { verified_segments: Some(0), ..options(disk, SEGMENT_BYTES, TAIL_BYTES) })
        .unwrap()
}

fn check(actions: Vec<Action>) -> Result<(), TestCaseError> {
    let model = Model { visible: ModelLog::default(), marked: 0, replays: vec![ModelLog::default()] };
    let mut harness = Harness { log: open(&new_disk(SEGMENT_BYTES)), model, term: 1 };
    for action in actions {
        harness.act(action)?;
        let Harness { log, model, .. } = &harness;
        prop_assert_eq!(log.wal.last(), model.visible.last());
        prop_assert_eq!(log.wal.first_index(), model.visible.start.index + 1);
        prop_assert_eq!(log.all(), model.visible.entries.clone());
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn wal_matches_reference_model_across_crashes(actions in prop::collection::vec(action(), 1..60)) {
        check(actions)?;
    }
}

/// Replay must discard the entries from before a received snapshot. It can't detect the conflict by term, because the
/// entry at the snapshot's index was purged with its segment.
#[test]
fn stale_entries_stay_discarded_after_snapshot_and_purge() {
    let append = |count, bytes| Action::Append { count, bytes, new_term: false };
    let fill = [append(4, 421), append(4, 325), append(3, 309), append(4, 318), append(5, 437)];
    let jump = [Action::Truncate { dropped: 5 }, Action::InstallSnapshot { ahead: 3 }, Action::Write, Action::Close];
    check(fill.into_iter().chain(jump).collect()).unwrap();
}

/// Truncation must stop at the last snapshot's index. After a purge, recovery may start at that snapshot's marker, and
/// wouldn't notice if the entry at its index had been replaced.
#[test]
fn entries_before_snapshot_marker_are_never_overwritten() {
    let append = |count, bytes| Action::Append { count, bytes, new_term: false };
    let fill = [append(3, 733), append(3, 517), append(5, 525), append(4, 588)];
    let replace = [
        // After the restart, the purged entries are back, and only the marker protects them.
        Action::Purge { kept: 1 },
        Action::Close,
        append(2, 0),
        Action::Truncate { dropped: 4 },
        append(2, 0),
        append(4, 0),
        Action::Purge { kept: 0 },
        Action::Close,
    ];
    check(fill.into_iter().chain(replace).collect()).unwrap();
}

/// Covers new segments, purges and resets to a received snapshot, in one batch and in several.
#[test]
fn acked_entries_survive_power_loss_at_any_operation() {
    let append = |count, bytes| Action::Append { count, bytes, new_term: false };
    let fill = [append(5, 800), append(5, 800), Action::Write, append(5, 800), Action::Commit { lag: 2 }];
    let purge = [append(5, 700), Action::Purge { kept: 2 }, append(3, 500)];
    let jump = [Action::Purge { kept: 1 }, Action::InstallSnapshot { ahead: 7 }, append(5, 800), append(2, 10)];
    for tail in [&fill[..], &purge, &jump, &[&purge[..], &jump].concat()] {
        for operations in 0..60 {
            for seed in [0, 8, 16, 0x5eed] {
                let cut = [Action::PowerCut { seed, operations }, append(1, 10), Action::Write, Action::Close];
                check([&fill[..], &[Action::Write], tail, &cut].concat()).unwrap();
            }
        }
    }
}
