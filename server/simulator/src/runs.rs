//! Runs many simulations in parallel, each in a child process.

use std::num::NonZero;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fmt, io, thread};

use parking_lot::Mutex;

use crate::simulation::Report;

/// A seed and its simulated duration. Displays as the command that reproduces the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    pub seed: u64,
    /// Simulated time.
    pub seconds: u64,
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, seconds } = self;
        write!(f, "make simulate ARGS=\"--seed {seed} --seconds {seconds} --trace\"")
    }
}

impl Run {
    /// Runs the seed in a child process of the simulator `program`. Fails with `Interrupted` on Ctrl-C.
    pub fn report(self, program: &Path) -> io::Result<Report> {
        let Self { seed, seconds } = self;
        let mut command = Command::new(program);
        command.args(["--seed", &seed.to_string(), "--seconds", &seconds.to_string()]).stdin(Stdio::null());
        let output = command.output()?;
        if output.status.signal() == Some(libc::SIGINT) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let text = String::from_utf8_lossy(&output.stdout);
        let report = text.lines().rev().find_map(|line| serde_json::from_str(line).ok());
        report.ok_or_else(|| {
            let errors = String::from_utf8_lossy(&output.stderr);
            io::Error::other(format!("the simulation exited without a report ({}): {errors}", output.status))
        })
    }
}

/// Returns how many simulations keep all CPUs busy.
pub fn processors() -> NonZero<usize> {
    thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN)
}

/// Simulates all `runs`, `at_once` at a time, and passes each result to `tell`. Stops early if the user presses Ctrl-C.
pub fn run_all(
    program: &Path,
    at_once: NonZero<usize>,
    runs: impl Iterator<Item = Run> + Send,
    tell: impl Fn(Run, io::Result<Report>) + Sync,
) {
    let runs = Mutex::new(runs);
    let next = || runs.lock().next();
    thread::scope(|scope| {
        for _ in 0..at_once.get() {
            scope.spawn(|| {
                while let Some(run) = next() {
                    match run.report(program) {
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => return,
                        result => tell(run, result),
                    }
                }
            });
        }
    });
}
