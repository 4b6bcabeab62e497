//! The groups of tests, and what must be built for each.

use std::path::Path;
use std::process::Command;

use clap::ValueEnum;

use super::needs;
use crate::arch::{self, Arch};
use crate::build::{self, Build};
use crate::paths::Paths;
use crate::pgo::Profiles;
use crate::prerequisite::{azurite, clients, debian, earlier, images, schemathesis, tools};
use crate::release;
use crate::run::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Group {
    /// Unit tests, and the integration tests of single crates.
    InProcess,
    /// Simulated clusters.
    Simulation,
    /// The quick tests of the e2e suites `server` and `compat` that any user can run. They need our binaries and
    /// etcd's.
    ProcessesBasic,
    /// The other tests of these suites, and the ignored unit tests. They are slow, or need root, a browser or other
    /// tools.
    ProcessesExtra,
    /// Both `processes-basic` and `processes-extra`.
    Processes,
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
    pub const FIRST_TIER: [Group; 3] = [Group::InProcess, Group::Simulation, Group::ProcessesBasic];

    /// Expands a combined group into its parts.
    pub fn parts(&self) -> &[Group] {
        if *self == Group::Processes {
            &[Group::ProcessesBasic, Group::ProcessesExtra]
        } else {
            std::slice::from_ref(self)
        }
    }

    /// Returns the group's name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub fn needs_root(self) -> bool {
        matches!(self, Group::Kubernetes | Group::Install | Group::Release)
    }

    /// Returns the group's integration tests, by their names in the crates' directories `tests/`.
    fn suites(self) -> &'static [&'static str] {
        match self {
            Group::InProcess => &["bbolt", "store", "wal"],
            Group::Simulation => &["seeds"],
            Group::ProcessesBasic | Group::ProcessesExtra | Group::Processes => &["server", "compat"],
            Group::Kubernetes => &["operator"],
            Group::Install => &["install"],
            Group::Release => &["install", "release"],
            Group::Emulated => &["compat"],
        }
    }

    /// Returns the arguments that select the group's tests for nextest.
    pub fn arguments(self) -> Vec<&'static str> {
        let mut arguments: Vec<_> = self.suites().iter().flat_map(|suite| ["--test", suite]).collect();
        arguments.extend::<&[_]>(match self {
            Group::InProcess => &["--lib", "--bin=xtask"],
            // Simulations run at the same time as the other test groups. Hide their progress bar, or the two bars would
            // overwrite each other.
            Group::Simulation => &["--run-ignored=all", "--show-progress=none"],
            Group::ProcessesBasic => &[],
            Group::ProcessesExtra => &["--lib", "--run-ignored=only"],
            _ => &["--run-ignored=all"],
        });
        arguments
    }

    /// Returns the group's profile in `.config/nextest.toml`.
    pub fn profile(self) -> &'static str {
        if self.runs_in_background() { "simulation" } else { "default" }
    }

    pub fn runs_in_background(self) -> bool {
        self == Group::Simulation
    }

    pub fn filter(self) -> &'static str {
        if self == Group::Emulated { "test(transcripts::)" } else { "all()" }
    }

    /// Returns whether the group runs the ignored tests of this source file.
    pub fn has_ignored_tests_of(self, file: &Path) -> bool {
        match self {
            Group::InProcess | Group::ProcessesBasic | Group::Emulated => false,
            Group::ProcessesExtra if !file.starts_with("e2e/tests") => true,
            _ => self.suites().iter().any(|suite| file.starts_with(Path::new("e2e/tests").join(suite))),
        }
    }

    /// Builds the group's prerequisites, and passes their paths to `tests` through the environment.
    pub fn prepare(self, paths: &Paths, tests: &mut Command) -> Result<(), Failure> {
        if matches!(self, Group::InProcess | Group::Simulation) {
            return Ok(());
        }
        build::compile(paths, Build::Development, &build::all())?;
        tests.env("QUORATE_BIN", if self == Group::Emulated { paths.emulated() } else { paths.development() });
        if matches!(self, Group::ProcessesBasic | Group::Emulated) {
            tools::build(paths, &["bbolt", "etcd", "etcd-tools"].map(str::to_owned))?;
        } else {
            tools::build(paths, &[])?;
        }
        match self {
            Group::InProcess | Group::Simulation | Group::ProcessesBasic => Ok(()),
            Group::ProcessesExtra | Group::Processes => {
                clients::build(paths)?;
                schemathesis::build(paths)?;
                if needs::is_met(paths, "node")? {
                    azurite::build(paths)?;
                }
                earlier::previous(paths)
            }
            Group::Kubernetes => images::build(paths).and_then(|()| earlier::images(paths)),
            Group::Install => {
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
                debian::earlier(paths)?;
                tests.env("QUORATE_STATIC", "1");
                release::build_artifacts(paths, &Arch::ALL.map(Build::Release), &Profiles::default(), paths.release())
            }
            Group::Emulated => arch::emulated(paths),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::sources;

    #[test]
    fn every_integration_test_belongs_to_a_group() {
        let files = sources::list(&Paths::find().unwrap().checkout).unwrap();
        let suite = |file: &str| Some(file.split_once("/tests/")?.1.split(['/', '.']).next()?.to_owned());
        let found: BTreeSet<String> = files.iter().filter_map(|file| suite(file.to_str()?)).collect();
        let known = Group::value_variants().iter().flat_map(|group| group.suites());
        assert_eq!(found, known.map(|name| (*name).to_owned()).collect());
    }
}
