//! Runs the tests with cargo-nextest. The last line is the count of all groups.
//!
//! - [`group`]: the groups, and what must be built for each.
//! - [`needs`]: tests with prerequisites, which this machine may lack.
//! - [`report`]: the results of all groups.

mod group;
mod needs;
mod report;

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Instant;

pub use group::Group;
use report::Report;

use crate::paths::Paths;
use crate::prerequisite::cargo_tool;
use crate::run::{self, Failure};

/// Runs the groups, or those of `make test` if `groups` is empty. Fails if a test failed or no test ran. In CI, a
/// skipped test fails too.
pub fn run(paths: &Paths, groups: &[Group]) -> Result<(), Failure> {
    let groups = if groups.is_empty() { &Group::FIRST_TIER } else { groups };
    let nextest = cargo_tool::nextest(paths)?;
    // Run simulations alongside the e2e tests, which are often idle. Simulations have no wall-clock timeouts.
    let (background, foreground): (Vec<_>, Vec<_>) =
        groups.iter().flat_map(Group::parts).partition(|group| group.runs_in_background());
    let (mut report, simulated) = thread::scope(|scope| {
        let simulated = scope.spawn(|| run_in_order(paths, &nextest, &background));
        (run_in_order(paths, &nextest, &foreground), simulated.join())
    });
    report.append(simulated.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    if std::env::var_os("CI").is_some_and(|value| !value.is_empty()) {
        report.failed.extend(report.skipped.drain(..).map(|test| format!("{test}, and CI must run every test")));
    }
    println!("{report}");
    if report.failed.is_empty() && report.passed > 0 { Ok(()) } else { Err(Failure("the tests did not pass".into())) }
}

fn run_in_order(paths: &Paths, nextest: &Path, groups: &[Group]) -> Report {
    let mut report = Report::default();
    for group in groups {
        let start = Instant::now();
        // A failed build must not prevent the other groups from running.
        if let Err(Failure(text)) = run_group(paths, nextest, *group, &mut report) {
            report.failed.push(text);
        }
        report.durations.push((group.name(), start.elapsed()));
    }
    report
}

fn run_group(paths: &Paths, nextest: &Path, group: Group, report: &mut Report) -> Result<(), Failure> {
    if group.needs_root() && !needs::is_root() {
        report.skipped.push(format!("the group {} needs root", group.name()));
        return Ok(());
    }
    let mut nextest = command(paths, nextest, group);
    group.prepare(paths, &mut nextest)?;
    let mut filter = group.filter().to_owned();
    for test in needs::unmet(paths, |file| group.has_ignored_tests_of(file))? {
        filter += &format!(" and not test(/(^|::){}$/)", test.name);
        report.skipped.push(format!("{} needs {}", test.name, test.need));
    }
    nextest.args(["--filterset", &filter]);

    // .config/nextest.toml names this file.
    let junit = paths.checkout.join("target/nextest").join(group.profile()).join("junit.xml");
    let _ = std::fs::remove_file(&junit);
    let (failed_before, outcome) = (report.failed.len(), run::run(nextest));
    report.add(&std::fs::read_to_string(junit).unwrap_or_default());
    // If no test failed, an error must come from the build or from nextest itself.
    if report.failed.len() == failed_before { outcome } else { Ok(()) }
}

fn command(paths: &Paths, binary: &Path, group: Group) -> Command {
    // At the lowest priority, simulations don't delay tests that have time limits.
    let niceness = if group.runs_in_background() { "19" } else { "0" };
    let mut nextest = run::like_cargo(paths, "nice", &["-n", niceness]);
    nextest.arg(binary).args(["nextest", "run", "--workspace", "--profile", group.profile()]).args(group.arguments());
    if !matches!(group, Group::InProcess | Group::Simulation) {
        // Choose how many e2e tests run in parallel. Each starts up to three members, so three tests keep two CPUs
        // busy. Tests of the groups `processes-basic` and `kubernetes` wait more, so four fit.
        let at_once = if matches!(group, Group::ProcessesBasic | Group::Kubernetes) { "4" } else { "3" };
        nextest.arg("--test-threads").arg(std::env::var("QUORATE_E2E_AT_ONCE").unwrap_or_else(|_| at_once.to_owned()));
        // A failed test reports its error and the logs of its processes. A backtrace would add a hundred stack frames
        // of tokio.
        nextest.env("RUST_BACKTRACE", "0");
    }
    nextest
}
