//! Runs many simulations in parallel, each in a child process.

use std::num::NonZero;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fmt, io, thread};

use parking_lot::Mutex;

use crate::simulation::{Report, Script};

/// A seed and its simulated duration. Displays as the command that reproduces the run.
#[derive(Debug, Clone, Copy)]
pub struct Run {
    pub seed: u64,
    /// Simulated time.
    pub seconds: u64,
    pub is_takeover: bool,
    /// Overrides the seed's choice between the scripts and random fault phases.
    pub script: Option<Script>,
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "make simulate ARGS=\"{} --trace\"", self.arguments().join(" "))
    }
}

impl Run {
    /// Runs the seed in a child process of the simulator `binary`. Fails with `Interrupted` on Ctrl-C.
    pub fn report(self, binary: &Path) -> io::Result<Report> {
        let output = Command::new(binary).args(self.arguments()).stdin(Stdio::null()).output()?;
        if output.status.signal() == Some(libc::SIGINT) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let stdout = String::from_utf8_lossy(&output.stdout);
        let report = stdout.lines().rev().find_map(|line| serde_json::from_str(line).ok());
        report.ok_or_else(|| {
            let stderr = String::from_utf8_lossy(&output.stderr);
            io::Error::other(format!("the simulation exited without a report ({}): {stderr}", output.status))
        })
    }

    fn arguments(self) -> Vec<String> {
        let Self { seed, seconds, is_takeover, script } = self;
        let (seed, seconds) = (seed.to_string(), seconds.to_string());
        let mut arguments = vec!["--seed", &seed, "--seconds", &seconds];
        arguments.extend(is_takeover.then_some("--takeover"));
        arguments.extend(script.into_iter().flat_map(|script| ["--script", script.name]));
        arguments.into_iter().map(str::to_owned).collect()
    }
}

/// Returns how many simulations keep all CPUs busy.
pub fn cpu_count() -> NonZero<usize> {
    thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN)
}

/// Simulates all `runs`, `parallelism` at a time, and passes each result to `on_result`. Stops early if the user
/// presses Ctrl-C.
pub fn run_all(
    binary: &Path,
    parallelism: NonZero<usize>,
    runs: impl Iterator<Item = Run> + Send,
    on_result: impl Fn(Run, io::Result<Report>) + Sync,
) {
    let runs = Mutex::new(runs);
    let next = || runs.lock().next();
    thread::scope(|scope| {
        for _ in 0..parallelism.get() {
            scope.spawn(|| {
                while let Some(run) = next() {
                    match run.report(binary) {
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => return,
                        result => on_result(run, result),
                    }
                }
            });
        }
    });
}
