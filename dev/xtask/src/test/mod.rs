//! Runs the tests with cargo-nextest. The last line is the count of all groups.
//!
//! - [`group`]: the groups, and what must be built for each.
//! - [`needs`]: tests with prerequisites, which this machine may lack.
//! - [`smoke`]: the e2e tests that run for every commit.
//! - [`report`]: the results of all groups.

#[cfg(test)]
mod ci;
mod group;
mod needs;
mod report;
mod smoke;

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Instant;

pub use group::Group;
use report::{Report, Times};

use crate::build;
use crate::paths::Paths;
use crate::prerequisite::cargo_tool;
use crate::run::{self, Failure};

/// Runs the groups, or those of `make test` if `groups` is empty. Fails if a test failed or no test ran. In CI, a
/// skipped test fails too.
pub fn run(paths: &Paths, groups: &[Group]) -> Result<(), Failure> {
    let groups = if groups.is_empty() { &Group::FIRST_TIER } else { groups };
    let start = Instant::now();
    let nextest = cargo_tool::nextest(paths)?;
    let mut report = Report::default();
    let (groups, refused): (Vec<Group>, Vec<Group>) =
        groups.iter().flat_map(Group::parts).partition(|group| !group.needs_root() || run::is_root());
    report.skipped.extend(refused.iter().map(|group| format!("the group {} needs root", group.name())));
    compile(paths, &groups)?;
    report.times.push(Times { name: "test binaries and tools".to_owned(), build: start.elapsed(), run: None });
    // Run simulations alongside the e2e tests, which are often idle. Simulations have no wall-clock timeouts.
    let (background, foreground): (Vec<_>, Vec<_>) = groups.iter().partition(|group| group.runs_in_background());
    let (others, simulated) = thread::scope(|scope| {
        let simulated = scope.spawn(|| run_in_order(paths, &nextest, &background));
        (run_in_order(paths, &nextest, &foreground), simulated.join())
    });
    report.append(others);
    report.append(simulated.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    if std::env::var_os("CI").is_some_and(|value| !value.is_empty()) {
        report.failed.extend(report.skipped.drain(..).map(|test| format!("{test}, and CI must run every test")));
    }
    println!("{report}");
    if report.failed.is_empty() && report.passed > 0 { Ok(()) } else { Err(Failure("the tests did not pass".into())) }
}

/// Compiles the tests of all groups with one cargo command, and their tools beside it, so that no CPU is idle.
fn compile(paths: &Paths, groups: &[Group]) -> Result<(), Failure> {
    if groups.is_empty() {
        return Ok(());
    }
    thread::scope(|scope| {
        // A group repeats this, and then reports the error.
        scope.spawn(|| groups.iter().try_for_each(|group| group.prepare_tools(paths)));
        let mut targets: Vec<_> = groups.iter().flat_map(|group| group.targets()).collect();
        // Cargo accepts `--lib` only once.
        let lib = targets.extract_if(.., |argument| *argument == "--lib").last();
        let mut cargo = run::cargo(paths, &["test", "--no-run", "--workspace"]);
        cargo.args(lib).args(targets);
        run::run(cargo)?;
        if groups.iter().any(|group| group.starts_processes()) {
            build::compile(paths, build::Build::Development, &build::all())?;
        }
        Ok(())
    })
}

fn run_in_order(paths: &Paths, nextest: &Path, groups: &[Group]) -> Report {
    let mut report = Report::default();
    for group in groups {
        // A failed build must not prevent the other groups from running.
        if let Err(Failure(text)) = run_group(paths, nextest, *group, &mut report) {
            report.failed.push(text);
        }
    }
    report
}

fn run_group(paths: &Paths, nextest: &Path, group: Group, report: &mut Report) -> Result<(), Failure> {
    let start = Instant::now();
    let mut nextest = command(paths, nextest, group);
    group.prepare(paths, &mut nextest)?;
    let build = start.elapsed();
    let mut filter = group.filter();
    let mut unmet = needs::unmet(paths, |file| group.has_ignored_tests_of(file))?;
    unmet.retain(|test| group != Group::Smoke || smoke::tests().any(|name| name == test.name));
    for test in unmet {
        filter += &format!(" and not test(/(^|::){}$/)", test.name);
        report.skipped.push(format!("{} needs {}", test.name, test.need));
    }
    nextest.args(["--filterset", &filter]);

    // .config/nextest.toml names this file.
    let junit = paths.checkout.join("target/nextest").join(group.profile()).join("junit.xml");
    let _ = std::fs::remove_file(&junit);
    let (failed_before, outcome) = (report.failed.len(), run::run(nextest));
    report.times.push(Times { name: group.name(), build, run: Some(start.elapsed() - build) });
    report.add(&std::fs::read_to_string(junit).unwrap_or_default());
    // If no test failed, an error must come from the build or from nextest itself.
    if report.failed.len() == failed_before { outcome } else { Ok(()) }
}

fn command(paths: &Paths, binary: &Path, group: Group) -> Command {
    // At the lowest priority, simulations don't delay tests that have time limits.
    let niceness = if group.runs_in_background() { "19" } else { "0" };
    let mut nextest = run::like_cargo(paths, "nice", &["-n", niceness]);
    nextest.arg(binary).args(["nextest", "run", "--workspace", "--profile", group.profile()]).args(group.targets());
    nextest.args(["--run-ignored", group.ignored_tests()]);
    if group.runs_in_background() {
        // Two progress bars would overwrite each other.
        nextest.arg("--show-progress=none");
    }
    if group.starts_processes() {
        // Choose how many e2e tests run in parallel. Each starts up to three members, so three tests keep two CPUs
        // busy. Tests of some groups wait more.
        let at_once = match group {
            Group::Smoke => "5",
            Group::ProcessesBasic | Group::Kubernetes => "4",
            _ => "3",
        };
        nextest.arg("--test-threads").arg(std::env::var("QUORATE_E2E_AT_ONCE").unwrap_or_else(|_| at_once.to_owned()));
        // A failed test reports its error and the logs of its processes. A backtrace would add a hundred stack frames
        // of tokio.
        nextest.env("RUST_BACKTRACE", "0");
    }
    nextest
}
