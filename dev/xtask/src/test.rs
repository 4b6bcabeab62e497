//! Runs the tests in groups, and prints the total count as the last line.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use clap::ValueEnum;

use crate::count::{Count, Parts};
use crate::place::Place;
use crate::prerequisite::{azurite, clients, debian, earlier, images, schemathesis, tools};
use crate::processor::{self, Processor};
use crate::run::{self, Failure};
use crate::{build, release};

/// A group of tests that need the same preparation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Group {
    /// Unit, model and in-process tests. They need only cargo.
    InProcess,
    /// Simulated clusters. They need only cargo. It optimises their code, because they would take five times as long without that.
    Simulation,
    /// The e2e tests `server` and `compat`. They need our binaries and upstream's.
    Processes,
    /// The e2e test `operator`. It needs container images and runs a Kubernetes node.
    Kubernetes,
    /// The e2e test `install`. It needs the files of a release for this machine's processor.
    Install,
    /// The e2e test `release`. It compiles for more than an hour, so it runs only if it is named.
    Release,
    /// The transcripts of the e2e test `compat`, with programs for another processor. Runs only if it is named, too.
    Emulated,
}

impl Group {
    /// Returns the group's name on the command line.
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns whether the group needs the programs that `make build` makes, and the foreign tools.
    fn uses_binaries(self) -> bool {
        !matches!(self, Group::InProcess | Group::Simulation)
    }

    /// Returns the arguments with which cargo builds and runs the group's tests.
    fn arguments(self) -> Vec<&'static str> {
        let mut arguments = vec!["test", "--release", "--no-fail-fast"];
        match self {
            Group::InProcess => arguments.extend(["--workspace", "--lib", "--bins"]),
            _ => arguments.push("--workspace"),
        }
        arguments.extend(CHECKED);
        if self != Group::Simulation {
            arguments.extend(QUICKLY);
        }
        arguments.extend(self.programs().iter().flat_map(|program| ["--test", program]));
        if self == Group::Emulated {
            arguments.push("transcripts::");
        }
        arguments
    }

    /// Returns the group's test programs, which are in the folders `tests/` of our crates. Each additional program takes time to link.
    fn programs(self) -> &'static [&'static str] {
        match self {
            Group::InProcess => &["bbolt", "wal"],
            Group::Simulation => &["seeds"],
            Group::Processes => &["server", "compat"],
            Group::Kubernetes => &["operator"],
            Group::Install => &["install"],
            Group::Release => &["release"],
            Group::Emulated => &["compat"],
        }
    }
}

/// Groups that run by default.
const USUAL: [Group; 5] = [Group::InProcess, Group::Simulation, Group::Processes, Group::Kubernetes, Group::Install];

/// Runs the given groups, or the usual ones if `groups` is empty. Fails if a test failed or no test ran.
pub fn run(place: &Place, groups: &[Group]) -> Result<(), Failure> {
    let groups = if groups.is_empty() { &USUAL } else { groups };
    let (mut count, mut parts) = (Count::default(), Parts::default());
    if groups == USUAL {
        parts.time("builds for all groups", || build_everything(place));
    }
    for group in groups {
        let name = group.name();
        let prepared = parts.time(format!("remaining builds for {name}"), || prepare(place, *group));
        let ran = prepared.and_then(|tests| parts.time(format!("tests of {name}"), || count_run(tests, &mut count)));
        if let Err(Failure(text)) = ran {
            // A failed build must not prevent the other groups from running.
            count.failed += 1;
            count.failures.push(text);
        }
    }
    print(&count, &parts)
}

/// Prints the slowest tests, the duration of each part, and the failures. The last line is the count. CI systems show the end of a long log.
fn print(count: &Count, parts: &Parts) -> Result<(), Failure> {
    let (passed, failed) = (count.passed, count.failed);
    println!("the slowest tests:");
    for line in count.slowest().iter().chain(["the parts of this run:".to_owned()].iter()).chain(&parts.lines()) {
        println!("{line}");
    }
    for line in &count.panics {
        println!("{line}");
    }
    for failure in &count.failures {
        println!("failed: {failure}");
    }
    println!("{passed} passed, {failed} failed");
    if failed > 0 || passed == 0 { Err(Failure("the tests did not pass".into())) } else { Ok(()) }
}

/// Options that make cargo compile our own crates without optimisation, which takes a fifth of the time. Only tests run the result.
pub const QUICKLY: [&str; 2] = ["--config", ".cargo/tests.toml"];
/// Options that give our own crates overflow checks and debug assertions.
pub const CHECKED: [&str; 2] = ["--config", ".cargo/checks.toml"];

/// Builds everything for all groups, with our crates and the foreign tools in parallel. Sequential builds would leave processors idle while
/// the largest crates compile alone. Errors are ignored here: the group that needs the failed build repeats it and reports the error.
fn build_everything(place: &Place) {
    let tests = ["build", "--release", "--workspace", "--tests", "--keep-going"];
    let tests = [&tests[..], &CHECKED, &QUICKLY].concat();
    let simulation = [&Group::Simulation.arguments()[..], &["--no-run"]].concat();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _ = tools::build(place, &[]);
            let _ = clients::build(place);
            let _ = schemathesis::build(place);
            let _ = azurite::build(place);
        });
        scope.spawn(|| debian::build(place));
        let _ = build::binaries(place, &[]);
        let _ = run::run(run::cargo(place, &simulation));
        let _ = run::run(run::cargo(place, &tests));
    });
    // Our images need the programs and the tools. buildah uses one processor, and so does the compiler for much of an earlier release.
    std::thread::scope(|scope| {
        scope.spawn(|| images::build(place));
        let _ = earlier::images(place);
    });
}

/// Builds everything that the group needs, and returns the command that runs its tests.
fn prepare(place: &Place, group: Group) -> Result<Command, Failure> {
    if group.uses_binaries() {
        build::binaries(place, &[])?;
        tools::build(place, &[])?;
    }
    match group {
        Group::InProcess | Group::Simulation => {}
        Group::Processes => {
            clients::build(place)?;
            schemathesis::build(place)?;
            azurite::build(place)?;
            earlier::previous(place)?;
        }
        Group::Kubernetes => {
            images::build(place)?;
            earlier::images(place)?;
        }
        Group::Install => {
            images::build(place)?;
            debian::build(place)?;
            let here: Vec<_> = Processor::ALL.into_iter().filter(|processor| processor.is_here()).collect();
            release::make(place, &here)?;
        }
        Group::Release => {
            debian::build(place)?;
            debian::earlier(place)?;
            release::make(place, &Processor::ALL)?;
        }
        Group::Emulated => processor::emulated(place)?,
    }
    let mut arguments = group.arguments();
    run::run(run::cargo(place, &[&arguments[..], &["--no-run"]].concat()))?;
    // libtest reports times only with a nightly compiler or if `RUSTC_BOOTSTRAP` is set. The variable is set for the test programs alone:
    // if cargo saw it, it would compile everything again.
    arguments.extend(["--", "-Zunstable-options", "--report-time"]);
    let mut command = run::cargo(place, &arguments);
    command.env(runner(place)?, "env RUSTC_BOOTSTRAP=1");
    // Each test starts up to three members, so three tests at a time keep two processors busy. More tests would only wait for each other.
    if group.uses_binaries() {
        let at_once = std::env::var("QUORATE_E2E_AT_ONCE").unwrap_or_else(|_| "3".to_owned());
        command.arg(format!("--test-threads={at_once}"));
        let bin = if group == Group::Emulated { place.emulated() } else { place.bin() };
        command.env("QUORATE_BIN", bin).env("QUORATE_TOOLS", place.tools());
        command.env("QUORATE_IMAGES", place.images()).env("QUORATE_CLIENTS", place.clients());
        // A failed test reports its error and the logs of its processes. A backtrace would add a hundred stack frames of tokio.
        command.env("RUST_BACKTRACE", "0");
    }
    Ok(command)
}

/// Returns the name of the environment variable that makes cargo start programs for this host through another program.
fn runner(place: &Place) -> Result<String, Failure> {
    let version = run::output(run::cargo(place, &["-vV"]))?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    let host = host.ok_or_else(|| Failure(format!("`cargo -vV` reports no host: {version}")))?;
    Ok(format!("CARGO_TARGET_{}_RUNNER", host.to_uppercase().replace('-', "_")))
}

/// Runs the command, prints its output, and adds the results to `count`.
fn count_run(mut command: Command, count: &mut Count) -> Result<(), Failure> {
    let shown = run::show(&command);
    eprintln!("$ {shown}");
    let mut child = command.stdout(Stdio::piped()).spawn().map_err(Failure::io(format!("starting `{shown}`")))?;
    let failed_before = count.failed;
    if let Some(stdout) = child.stdout.take() {
        for line in BufReader::new(stdout).split(b'\n') {
            let line = line.map_err(Failure::io(format!("reading the output of `{shown}`")))?;
            let line = String::from_utf8_lossy(&line);
            println!("{line}");
            count.add_line(&line);
        }
    }
    let status = child.wait().map_err(Failure::io(format!("waiting for `{shown}`")))?;
    if !status.success() && count.failed == failed_before {
        // The tests didn't compile, or a test program ended before it printed its count.
        count.failed += 1;
        count.failures.push(format!("`{shown}`: {status}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_run_that_dies_without_a_count_is_a_failure() {
        let mut count = Count::default();
        count_run(Command::new("false"), &mut count).unwrap();
        assert_eq!((count.passed, count.failed), (0, 1));
    }

    #[test]
    fn every_program_of_tests_belongs_to_a_group() {
        let groups = Group::value_variants();
        let checkout = Place::find().unwrap().checkout;
        let crates = [checkout.clone(), checkout.join("server")].map(|folder| std::fs::read_dir(folder).unwrap());
        let folders = crates
            .into_iter()
            .flatten()
            .filter_map(|entry| std::fs::read_dir(entry.unwrap().path().join("tests")).ok());
        let mut found = BTreeSet::new();
        for entry in folders.flatten() {
            let path = entry.unwrap().path();
            found.insert(path.file_stem().unwrap().to_str().unwrap().to_owned());
        }
        // Two groups may run the same program.
        let known: BTreeSet<String> =
            groups.iter().flat_map(|group| group.programs()).map(|name| (*name).to_owned()).collect();
        assert_eq!(found, known);
    }
}
