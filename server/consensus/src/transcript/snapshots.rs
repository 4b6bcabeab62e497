//! Transcript commands for the snapshot schedule of member 1, with `--snapshot-count=10000`.

use std::time::{Duration, Instant};

use super::{Scenario, duration, number, timed};
use crate::native::snapshot_schedule::{CHECK_INTERVAL, Progress, SnapshotSchedule};
use crate::transport::OutgoingSnapshots;

pub struct Snapshots {
    now: Instant,
    schedule: SnapshotSchedule,
    applied: u64,
    snapshot: u64,
    sending: OutgoingSnapshots,
}

impl Scenario for Snapshots {
    fn execute(&mut self, command: &[&str]) -> Vec<String> {
        match command {
            ["after", time] => return self.advance(duration(time)),
            ["member", "1", "applies", entries, "entries"] => self.applied += number(entries),
            ["member", "1", "sends", "a", "snapshot", "to", "member", _] => self.sending.count += 1,
            ["member", _, "has", "the", "snapshot"] => {
                self.sending.count -= 1;
                self.sending.last_success = Some(self.now);
            }
            ["member", _, "exits"] => self.sending.count -= 1,
            _ => panic!("unknown command: {command:?}"),
        }
        Vec::new()
    }
}

impl Snapshots {
    pub fn new() -> Self {
        let schedule = SnapshotSchedule::new(10_000);
        Self { now: Instant::now(), schedule, applied: 0, snapshot: 0, sending: OutgoingSnapshots::default() }
    }

    fn advance(&mut self, time: Duration) -> Vec<String> {
        let (started, mut decisions) = (self.now, Vec::new());
        while self.now < started + time {
            self.now += CHECK_INTERVAL;
            let is_log_needed = self.sending.needs_log(self.now);
            if self.schedule.is_due(Progress { applied: self.applied, snapshot: self.snapshot, is_log_needed }) {
                self.snapshot = self.applied;
                let decision = format!("member 1 takes a snapshot up to entry {}", self.snapshot);
                decisions.push(timed(self.now - started, &decision));
            }
        }
        decisions
    }
}
