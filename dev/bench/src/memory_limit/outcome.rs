//! What happened to a server under a load.

use std::fmt::Write as _;
use std::time::Instant;

use quorate_e2e::binaries::Flavour;

use crate::report::statistics::percentile;

/// Updated during the run, which can end at any time. `None` means not measured.
#[derive(Default)]
pub struct Outcome {
    pub is_filled: bool,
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

    fn cells(&self) -> Vec<(&'static str, String)> {
        let p99_ms = (!self.small_ms.is_empty()).then(|| percentile(&self.small_ms, 99));
        let count = |count: Option<usize>| count.map_or("-".to_owned(), |count| count.to_string());
        let decimal = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.1}"));
        vec![
            ("fill completed", String::from(if self.is_filled { "yes" } else { "no" })),
            ("completed lists or writes", self.completed.to_string()),
            ("duration, s", decimal(self.seconds)),
            ("restarts / OOM kills", format!("{} / {}", self.exits, self.oom_kills)),
            ("elections", self.elections.to_string()),
            ("expired leases", count(self.expired_leases)),
            ("failed small requests", format!("{} of {}", self.small_failures, self.small_ms.len())),
            ("p99 of small requests, ms", decimal(p99_ms)),
            ("missed watch events", count(self.missed_events)),
            ("peak resident memory of a member, MiB", decimal(self.peak_resident_mib)),
        ]
    }
}

pub fn table(title: &str, columns: &[(Flavour, Outcome)]) -> String {
    let names: Vec<String> = columns.iter().map(|(flavour, _)| flavour.to_string()).collect();
    let mut text = format!("| {title} | {} |\n|---|{}\n", names.join(" | "), "---:|".repeat(columns.len()));
    let cells: Vec<_> = columns.iter().map(|(_, outcome)| outcome.cells()).collect();
    for (row, (label, _)) in cells.first().into_iter().flatten().enumerate() {
        let values: Vec<&str> = cells.iter().map(|column| column[row].1.as_str()).collect();
        let _ = writeln!(text, "| {label} | {} |", values.join(" | "));
    }
    text
}
