//! Runs one simulation on a dedicated thread.
//!
//! A process may run only one: tokio and other crates have global counters, which would make a second run
//! nondeterministic.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use quorate_machine::threads;
use serde::{Deserialize, Serialize};

use crate::environment::{hardware, kernel};
use crate::log_capture;
use crate::watchdog::Watchdog;
use crate::world::World;
pub use crate::world::scripts::Script;

/// A simulation counts as hung once its CPU time exceeds its simulated time by this factor.
const CPU_LIMIT_FACTOR: u32 = 5;
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub struct Options {
    pub seed: u64,
    /// Simulated time.
    pub length: Duration,
    /// Whether the members start on etcd's peer protocol, and finalize the takeover.
    pub is_takeover: bool,
    /// Overrides the seed's choice between the scripts and random fault phases.
    pub script: Option<Script>,
    /// Whether to print every event.
    pub is_traced: bool,
}

/// Result of a simulation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub seed: u64,
    /// Hash of the trace. It is equal for all runs of a seed.
    pub trace: u64,
    /// Number of requests whose responses were checked.
    #[serde(rename = "answered")]
    pub responses: u64,
    pub faults: BTreeMap<String, u64>,
    /// Every coverage mark, and whether this seed has reached it.
    pub marks: BTreeMap<String, bool>,
    /// Description of the first check that has failed.
    pub finding: Option<String>,
}

/// Simulates a cluster.
pub fn simulate(options: Options) -> Report {
    let watchdog = Watchdog { cpu_limit: CPU_LIMIT_FACTOR * options.length, interval: WATCHDOG_INTERVAL };
    let report = watchdog.run(move || run(options));
    report.unwrap_or_else(|finding| Report { finding: Some(finding), ..Report::new(options.seed) })
}

fn run(options: Options) -> Report {
    // Must come first: a thread's first `HashMap` draws the random seed for all later ones.
    kernel::simulate(options.seed);
    threads::simulate(hardware::blocking_task_duration);
    log_capture::install();
    let threads_before = count_threads();
    let mut world = World::new(options);
    let mut report = world.report(options.seed);
    if report.finding.is_none() && count_threads().ok() != threads_before.ok() {
        report.finding =
            Some("a member has started a thread, so the same seed may have another result next time".to_owned());
    }
    report
}

impl Report {
    fn new(seed: u64) -> Self {
        Self { seed, trace: 0, responses: 0, faults: BTreeMap::new(), marks: BTreeMap::new(), finding: None }
    }
}

/// Returns the number of threads in this process.
fn count_threads() -> io::Result<usize> {
    Ok(std::fs::read_dir("/proc/self/task")?.count())
}
