//! What happened to a server under a load.

use std::time::Instant;

use crate::report::statistics::percentile;
use crate::report::table::{COUNT, Metric, higher, lower, neutral};

/// Updated during the run, which can end at any time. `None` means not measured.
#[derive(Default)]
pub struct Outcome {
    pub is_filled: bool,
    pub is_finished: bool,
    pub completed: usize,
    pub started: Option<Instant>,
    pub seconds: Option<f64>,
    pub exits: usize,
    pub oom_kills: usize,
    pub elections: u64,
    pub expired_leases: Option<usize>,
    pub small_failures: usize,
    /// Latencies of the small requests, including the failed ones.
    pub small_ms: Vec<f64>,
    pub missed_events: Option<usize>,
    pub peak_resident_mib: Option<f64>,
}

impl Outcome {
    pub fn start_clock(&mut self) {
        self.started = Some(Instant::now());
    }

    pub fn stop_clock(&mut self) {
        if let Some(started) = self.started.take() {
            self.seconds = Some(started.elapsed().as_secs_f64());
        }
    }

    /// Figures that weren't measured are NaN.
    pub fn figures(&self) -> [(Metric<'static>, f64); 12] {
        let count = |count: Option<usize>| count.map_or(f64::NAN, |count| count as f64);
        // A server must not win these by being killed early.
        let if_finished = |value: Option<f64>| value.filter(|_| self.is_finished).unwrap_or(f64::NAN);
        [
            (higher("completed fills", COUNT), f64::from(u8::from(self.is_filled))),
            (higher("completed lists or writes", COUNT), self.completed as f64),
            (lower("restarts", COUNT), self.exits as f64),
            (lower("OOM kills", COUNT), self.oom_kills as f64),
            (lower("duration", "s"), if_finished(self.seconds)),
            (lower("elections", COUNT), if_finished(Some(self.elections as f64))),
            (lower("expired leases", COUNT), count(self.expired_leases)),
            (neutral("small requests", COUNT), self.small_ms.len() as f64),
            (lower("failed small requests", COUNT), if_finished(Some(self.small_failures as f64))),
            (lower("p99 of small requests", "ms"), if_finished(Some(percentile(&self.small_ms, 99)))),
            (lower("missed watch events", COUNT), count(self.missed_events)),
            (lower("peak resident memory of a member", "MiB"), if_finished(self.peak_resident_mib)),
        ]
    }
}
