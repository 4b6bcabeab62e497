//! A leader's view of one member, and the flow control for it. The network may drop or reorder any message.

use std::collections::VecDeque;

use quorate_format::position::Position;

use super::Log;

/// Limits of the unacknowledged appends to one member. The count is etcd's.
const MAX_IN_FLIGHT: usize = 512;
const MAX_IN_FLIGHT_BYTES: usize = 16 << 20;

#[derive(Default)]
pub struct Progress {
    pub is_voter: bool,
    /// The last index that the member has on its disk.
    pub matched: u64,
    /// The last round of heartbeats that it has responded to.
    pub round: u64,
    /// Ticks since its last response.
    pub idle_ticks: u32,
    mode: Mode,
    /// The index after which the next append continues.
    sent: u64,
    sent_commit: u64,
    /// The last index and the size of each unacknowledged append.
    in_flight: VecDeque<(u64, usize)>,
    /// Whether to send an append even without entries. The response reveals lost messages.
    is_probe_due: bool,
    /// The end of the log when the member's last snapshot arrived.
    catch_up_index: u64,
}

#[derive(Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Replicate,
    /// Searching for the last common entry, with one empty append at a time.
    Probe,
    Snapshot,
}

pub enum Transmission {
    Entries { previous: Position, last: u64 },
    Snapshot,
}

impl Progress {
    /// Assumes that the member has the log through `last`, until it rejects an append.
    pub fn new(last: u64) -> Self {
        Self { sent: last, ..Self::default() }
    }

    /// Returns what to send next, and records it as sent.
    pub fn next(&mut self, log: &Log) -> Option<Transmission> {
        debug_assert!(self.matched.max(self.sent) <= log.last().index, "a leader never shortens its log");
        let is_probe_due = std::mem::take(&mut self.is_probe_due) && self.mode != Mode::Snapshot;
        let Some(previous) = log.term_of(self.sent).map(|term| Position::new(term, self.sent)) else {
            // A snapshot is expensive, so it needs a sign of life.
            return is_probe_due.then(|| {
                self.mode = Mode::Snapshot;
                Transmission::Snapshot
            });
        };
        let may_send = self.mode == Mode::Replicate && self.has_room();
        let has_news = may_send && (self.sent < log.last().index || self.sent_commit < log.commit());
        if !has_news && !is_probe_due {
            return None;
        }
        if may_send && self.sent < log.last().index {
            let (last, bytes) = log.batch_after(self.sent);
            self.in_flight.push_back((last, bytes));
            self.sent = last;
        }
        self.sent_commit = log.commit();
        Some(Transmission::Entries { previous, last: self.sent })
    }

    pub fn on_heartbeat(&mut self, round: u64, log: &Log) {
        self.round = self.round.max(round);
        self.is_probe_due |= self.matched < log.last().index || self.mode == Mode::Probe;
    }

    pub fn on_acknowledged(&mut self, index: u64, log: &Log) {
        self.matched = self.matched.max(index);
        self.in_flight.retain(|(last, _)| *last > index);
        if index >= self.sent && index >= log.start().index {
            if self.mode == Mode::Snapshot {
                self.catch_up_index = log.last().index;
            }
            (self.mode, self.sent) = (Mode::Replicate, index);
        }
    }

    /// Handles the rejection of an append after `index`. The logs can match through `hint` at most.
    pub fn on_rejected(&mut self, index: u64, hint: u64) {
        let is_current = self.mode == Mode::Replicate || self.mode == Mode::Probe && index == self.sent;
        if is_current && index > self.matched {
            self.probe_after(hint.clamp(self.matched, index - 1));
            self.is_probe_due = true;
        }
    }

    pub fn on_unreachable(&mut self) {
        if self.mode == Mode::Replicate {
            self.probe_after(self.sent);
        }
    }

    /// `index` is that of the snapshot, or `None` if it didn't arrive.
    pub fn on_snapshot_sent(&mut self, index: Option<u64>, log: &Log) {
        if self.mode == Mode::Snapshot {
            self.catch_up_index = index.map_or(0, |_| log.last().index);
            self.probe_after(index.unwrap_or(self.sent));
        }
    }

    /// Returns whether a purge could make this member need one snapshot after the other.
    pub fn is_catching_up(&self) -> bool {
        self.mode == Mode::Snapshot || self.matched < self.catch_up_index
    }

    fn probe_after(&mut self, index: u64) {
        (self.mode, self.sent) = (Mode::Probe, index);
        self.in_flight.clear();
    }

    fn has_room(&self) -> bool {
        self.in_flight.len() < MAX_IN_FLIGHT
            && self.in_flight.iter().map(|(_, bytes)| bytes).sum::<usize>() < MAX_IN_FLIGHT_BYTES
    }
}
