//! Runs a trial on etcd and on the server under test at the same time, so that a busy host delays both.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;

use super::compare::{Differences, compare};
use super::report::{Report, Stage};
use super::run::{Timeouts, run};
use super::trial::Trial;
use crate::Error;
use crate::binaries::Flavour;

const ETCD_TIMEOUTS: Timeouts = Timeouts { stage: Duration::from_secs(20), command: Duration::from_secs(20) };
/// etcd may finish a command just before its timeout, so ours includes the margin of the comparison.
const OWN_TIMEOUTS: Timeouts = Timeouts { command: Duration::from_secs(33), ..ETCD_TIMEOUTS };

pub struct SideBySide {
    pub server: PathBuf,
    /// Gets a directory with the logs of each trial that shows a difference.
    pub output: PathBuf,
    /// Ends all trials when it becomes true.
    pub interrupted: watch::Receiver<bool>,
}

impl SideBySide {
    /// Returns the reports of etcd and of the server under test, and their differences.
    pub fn run(&self, trial: &Trial) -> Result<([Report; 2], Differences), Error> {
        let servers = [(Flavour::Upstream.etcd()?, ETCD_TIMEOUTS), (self.server.clone(), OWN_TIMEOUTS)];
        // Each side needs a thread, which enters its network namespace.
        let [etcd, ours] = std::thread::scope(|scope| {
            let threads =
                servers.map(|(server, timeouts)| scope.spawn(move || self.run_side(trial, &server, timeouts)));
            threads.map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        let reports = [etcd?, ours?];
        if let Some(failure) = reports[0].failures.get(&Stage::SetUp) {
            return Err(Error::Unexpected { what: "setting up etcd".into(), detail: failure.clone() });
        }
        let differences = compare(trial, &reports[0], &reports[1]);
        if !differences.is_empty() {
            self.save(trial, &reports).map_err(Error::io(format!("writing to {}", self.output.display())))?;
        }
        Ok((reports, differences))
    }

    pub fn logs(&self, trial: &Trial) -> PathBuf {
        self.output.join(format!("trial {trial}").trim().replace(' ', "_"))
    }

    fn run_side(&self, trial: &Trial, server: &Path, timeouts: Timeouts) -> Result<Report, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let mut interrupted = self.interrupted.clone();
        runtime.map_err(Error::io("starting a runtime"))?.block_on(async {
            tokio::select! {
                report = Box::pin(run(trial, server, timeouts)) => report,
                _ = interrupted.wait_for(|is_set| *is_set) => {
                    Err(Error::Unexpected { what: "the trial is unfinished".into(), detail: "interrupted".into() })
                }
            }
        })
    }

    /// Keeps the logs of earlier runs, because a race may show only once.
    fn save(&self, trial: &Trial, reports: &[Report; 2]) -> std::io::Result<()> {
        let earlier_runs = fs::read_dir(self.logs(trial)).map_or(0, Iterator::count);
        for (side, report) in ["etcd", "quorate"].iter().zip(reports) {
            let directory = self.logs(trial).join(format!("run-{}", earlier_runs + 1)).join(side);
            fs::create_dir_all(&directory)?;
            fs::write(directory.join("report.txt"), report.to_string())?;
            report.logs.iter().try_for_each(|(name, log)| fs::write(directory.join(name), log))?;
        }
        Ok(())
    }
}
