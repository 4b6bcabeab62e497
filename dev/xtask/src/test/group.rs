//! The groups of tests, and what must be built for each.

use std::path::Path;
use std::process::Command;

use clap::ValueEnum;

use super::{needs, smoke};
use crate::arch::{self, Arch};
use crate::build::{self, Build};
use crate::paths::Paths;
use crate::pgo::Profiles;
use crate::prerequisite::{azurite, clients, debian, images, previous, python, tools};
use crate::release;
use crate::run::Failure;

/// The binaries that have unit tests.
const TESTED_BINARIES: [&str; 3] = ["etcdutl", "quorate-bench", "xtask"];
/// The groups of tools that `make test` builds.
const BASIC_TOOLS: [&str; 3] = ["bbolt", "raft", "etcd"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Group {
    /// Unit tests, and the integration tests of single crates.
    InProcess,
    /// Simulated clusters, with a few seeds.
    SimulationBasic,
    /// More seeds.
    SimulationExtra,
    /// Both `simulation-basic` and `simulation-extra`.
    Simulation,
    /// The quick tests of the e2e suites `server` and `compat` that any user can run. They need our binaries and
    /// etcd's. Also the simulations with etcd's Raft library.
    ProcessesBasic,
    /// The other tests of these suites, and the ignored unit tests. They are slow, or need root, a browser or other
    /// tools.
    ProcessesExtra,
    /// Both `processes-basic` and `processes-extra`.
    Processes,
    /// The tests in `e2e/smoke.txt`: at least one for each feature that `make test` can't reach.
    Smoke,
    /// The e2e suite `operator`. It runs Kubernetes.
    Kubernetes,
    /// The e2e suite `install`, on packages of the development binaries.
    Install,
    /// The e2e suites `install` and `release`, on a real release for all architectures. It compiles for more than an
    /// hour.
    Release,
    /// The transcripts of the e2e suite `compat`, with release binaries for the other architecture.
    Emulated,
}

impl Group {
    /// The groups of `make test`.
    pub const FIRST_TIER: [Group; 3] = [Group::InProcess, Group::SimulationBasic, Group::ProcessesBasic];

    /// Expands a combined group into its parts.
    pub fn parts(&self) -> &[Group] {
        match self {
            Group::Processes => &[Group::ProcessesBasic, Group::ProcessesExtra],
            Group::Simulation => &[Group::SimulationBasic, Group::SimulationExtra],
            _ => std::slice::from_ref(self),
        }
    }

    /// Returns the group's name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub fn needs_root(self) -> bool {
        matches!(self, Group::Smoke | Group::Kubernetes | Group::Install | Group::Release)
    }

    /// Returns the group's integration tests, by their names in the crates' directories `tests/`.
    fn suites(self) -> &'static [&'static str] {
        match self {
            Group::InProcess => &["bbolt", "store", "wal"],
            Group::SimulationBasic | Group::SimulationExtra | Group::Simulation => &["seeds"],
            Group::Smoke => &["server", "compat", "operator", "install"],
            Group::ProcessesBasic | Group::Processes => &["server", "compat", "etcd_raft"],
            Group::ProcessesExtra => &["server", "compat"],
            Group::Kubernetes => &["operator"],
            Group::Install => &["install"],
            Group::Release => &["install", "release"],
            Group::Emulated => &["compat"],
        }
    }

    /// Returns the arguments that select the group's test binaries, for cargo and nextest.
    pub fn targets(self) -> Vec<&'static str> {
        let mut arguments: Vec<_> = self.suites().iter().flat_map(|suite| ["--test", suite]).collect();
        if matches!(self, Group::InProcess | Group::ProcessesExtra) {
            arguments.push("--lib");
            arguments.extend(TESTED_BINARIES.iter().flat_map(|binary| ["--bin", binary]));
        }
        arguments
    }

    /// Returns the value of nextest's `--run-ignored`.
    pub fn ignored_tests(self) -> &'static str {
        match self {
            Group::InProcess | Group::SimulationBasic | Group::ProcessesBasic => "default",
            Group::SimulationExtra | Group::ProcessesExtra => "only",
            _ => "all",
        }
    }

    pub fn starts_processes(self) -> bool {
        self != Group::InProcess && !self.runs_in_background()
    }

    /// Returns the group's profile in `.config/nextest.toml`.
    pub fn profile(self) -> &'static str {
        if self.runs_in_background() { "simulation" } else { "default" }
    }

    pub fn runs_in_background(self) -> bool {
        matches!(self, Group::SimulationBasic | Group::SimulationExtra)
    }

    pub fn filter(self) -> String {
        match self {
            Group::Emulated => "test(transcripts::)".to_owned(),
            Group::Smoke => smoke::filter(),
            _ => "all()".to_owned(),
        }
    }

    /// Returns whether the group runs the ignored tests of this source file.
    pub fn has_ignored_tests_of(self, file: &Path) -> bool {
        match self {
            Group::InProcess | Group::ProcessesBasic | Group::Emulated => false,
            Group::ProcessesExtra if !file.starts_with("e2e/tests") => true,
            _ => self.suites().iter().any(|suite| file.starts_with(Path::new("e2e/tests").join(suite))),
        }
    }

    /// Provides the group's third-party tools. This needs none of our binaries.
    pub fn prepare_tools(self, paths: &Paths) -> Result<(), Failure> {
        match self {
            _ if !self.starts_processes() => Ok(()),
            Group::ProcessesBasic | Group::Emulated => tools::build(paths, &BASIC_TOOLS),
            Group::Smoke => tools::build(paths, &smoke::TOOLS).and_then(|()| debian::build(paths)),
            _ => tools::build(paths, &[]),
        }
    }

    /// Builds the group's prerequisites, and passes their paths to `tests` through the environment.
    pub fn prepare(self, paths: &Paths, tests: &mut Command) -> Result<(), Failure> {
        if !self.starts_processes() {
            return Ok(());
        }
        self.prepare_tools(paths)?;
        build::compile(paths, Build::Development, &build::all())?;
        tests.env("QUORATE_BIN", if self == Group::Emulated { paths.emulated() } else { paths.development() });
        if matches!(self, Group::Install | Group::Release) {
            images::kubeadm(paths)?;
        }
        match self {
            Group::ProcessesBasic => {
                // CI has more tools, and would otherwise pass a test that fails in a newcomer's `make test`.
                let directory = paths.tools().join("basic");
                tests.env("QUORATE_TOOLS", &directory);
                tools::link_subset(paths, &BASIC_TOOLS, &directory)
            }
            Group::ProcessesExtra | Group::Processes => {
                clients::build(paths)?;
                python::build(paths)?;
                if needs::is_met(paths, "node")? {
                    azurite::build(paths)?;
                }
                if previous::is_available(paths) {
                    previous::binaries(paths)?;
                }
                Ok(())
            }
            Group::Kubernetes => {
                images::build(paths)?;
                if previous::is_available(paths) { previous::images(paths) } else { Ok(()) }
            }
            Group::Smoke | Group::Install => {
                images::build(paths)?;
                debian::build(paths)?;
                // Keep these test packages out of bin/release/, because `make publish` uploads that directory.
                let directory = paths.development().join("packages");
                tests.env("QUORATE_RELEASE", &directory);
                release::build_artifacts(paths, &[Build::Development], &Profiles::default(), directory)
            }
            Group::Release => {
                images::build(paths)?;
                debian::build(paths)?;
                debian::previous(paths)?;
                tests.env("QUORATE_STATIC", "1");
                release::build_artifacts(paths, &Arch::ALL.map(Build::Release), &Profiles::default(), paths.release())
            }
            Group::Emulated => arch::emulated(paths),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::{files, run, sources};

    /// Returns whether the sources that only this binary compiles have a test.
    fn has_tests(main: &Path) -> bool {
        let dir = main.parent().unwrap();
        let owns_dir = main.ends_with("main.rs") && !dir.join("lib.rs").exists();
        let sources = if owns_dir { sources::list(dir).unwrap() } else { [main.to_owned()].into() };
        sources.iter().any(|file| files::read(&dir.join(file)).is_ok_and(|text| text.contains("#[cfg(test)]")))
    }

    #[test]
    fn every_target_with_tests_belongs_to_a_group() {
        let cargo = run::cargo(&Paths::find().unwrap(), &["metadata", "--no-deps", "--format-version=1"]);
        let metadata: Value = serde_json::from_str(&run::output(cargo).unwrap()).unwrap();
        let selected: Vec<_> = Group::value_variants().iter().flat_map(|group| group.targets()).collect();
        let packages = metadata["packages"].as_array().unwrap();
        for target in packages.iter().flat_map(|package| package["targets"].as_array().unwrap()) {
            let [kind, name, main] =
                [&target["kind"][0], &target["name"], &target["src_path"]].map(|field| field.as_str().unwrap());
            if kind == "test" || (kind == "bin" && has_tests(Path::new(main))) {
                assert!(selected.windows(2).any(|pair| pair == [&format!("--{kind}"), name]), "{kind} {name}");
            }
        }
    }
}
