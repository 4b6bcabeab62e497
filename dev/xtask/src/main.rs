//! Automation that `make` calls, with the same commands on a developer's machine and in CI.
//!
//! - [`build`] builds our binaries. [`release`] builds packages, archives and images of them, for each [`Arch`].
//! - [`pgo`] builds the server of a release, with profile-guided optimisation.
//! - [`prerequisite`] builds the tools and images that tests need. [`mod@test`] runs the tests.
//! - [`verify`] runs the checks that a commit must pass, among them those of [`tidy`] and [`version`].
//! - [`mod@fuzz`] fuzzes the parsers of untrusted input. [`mutants`] runs mutation tests of the simulator.
//! - [`paths`], [`sources`], [`files`] and [`run`] have the paths, files and commands of all tasks.

mod arch;
mod build;
mod files;
mod fuzz;
mod mutants;
mod paths;
mod pgo;
mod prerequisite;
mod release;
mod run;
mod sources;
mod test;
mod tidy;
mod verify;
mod version;

use std::path::PathBuf;
use std::process::ExitCode;

use arch::Arch;
use build::Build;
use clap::{Parser, Subcommand};
use paths::Paths;
use pgo::Profiles;
use prerequisite::{azurite, clients, debian, images, previous, python, tools};
use run::Failure;

#[derive(Parser)]
#[command(about = "Builds, tests and checks this repository. `make` runs these tasks after installing what they need")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Builds our binaries in release mode and copies them to bin/.
    Build {
        /// Names of the binaries. All if omitted.
        names: Vec<String>,
        #[command(flatten)]
        pgo: PgoChoice,
    },
    /// Builds the server as in a release, with LTO and PGO, and copies it and its profile to bin/.
    Pgo {
        /// Directory with the profiles of an earlier build, to use instead of training the server.
        #[arg(long)]
        profiles: Option<PathBuf>,
    },
    /// Builds the third-party tools of the tests unless they are in the cache, and links them in bin/tools/.
    Tools {
        /// Groups to build, such as etcd, helm or kubernetes. All if omitted.
        groups: Vec<String>,
    },
    /// Builds the test clients for client libraries of other languages, Patroni, schemathesis and Azurite. Links them
    /// in bin/clients/ and bin/tools/.
    Clients,
    /// Bootstraps a Debian root file system for the tests, and links it in bin/tools/.
    Debian,
    /// Builds archives of the container images from the binaries of `cargo build` and bin/tools/, and links them in
    /// bin/images/.
    Images,
    /// Builds the previous release, from which the upgrade tests start. Links it in bin/previous/ and bin/images/.
    Previous,
    /// Builds the files of a release in bin/release/.
    Release {
        /// Architectures to build for. All if omitted.
        archs: Vec<Arch>,
        /// Directory with the profiles of an earlier build, to use instead of training the server.
        #[arg(long)]
        profiles: Option<PathBuf>,
    },
    /// Builds optimised images for this machine in bin/images-release/.
    ReleaseImages {
        /// Registry to push them to, below `quorate/`.
        registry: Option<String>,
        #[command(flatten)]
        pgo: PgoChoice,
    },
    /// Builds everything that the tests need and runs them. The last line is `N passed, M failed`.
    Test {
        /// Groups to run. Those of `make test` if omitted.
        groups: Vec<test::Group>,
    },
    /// Checks formatting, clippy, layout rules, dependencies and documentation. Changes nothing.
    Verify,
    /// Checks the dependencies against RustSec's advisories, which it downloads.
    Advisories,
    /// Formats the code, applies clippy's suggestions, and writes the generated CRDs, the operator's reference page and
    /// the transcripts.
    Fix,
    /// Fuzzes the parsers of untrusted input, and keeps inputs that make one fail in dev/fuzz/findings/.
    Fuzz(fuzz::Arguments),
    /// Runs mutation tests: injects bugs into a copy of the source, and reports which of them the simulator detects.
    Mutants(mutants::Arguments),
    /// Checks only the layout rules.
    Tidy,
}

fn main() -> ExitCode {
    let Arguments { task } = Arguments::parse();
    match perform(task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(text)) => {
            eprintln!("xtask: {text}");
            ExitCode::FAILURE
        }
    }
}

#[derive(clap::Args)]
struct PgoChoice {
    /// Builds the server as in a release, with LTO and PGO.
    #[arg(long)]
    pgo: bool,
    /// Directory with the profiles of an earlier build, to use instead of training the server.
    #[arg(long, requires = "pgo")]
    profiles: Option<PathBuf>,
}

impl PgoChoice {
    /// Returns `None` for a server without PGO.
    fn read(&self) -> Result<Option<Profiles>, Failure> {
        self.pgo.then(|| Profiles::read(self.profiles.as_deref())).transpose()
    }
}

fn perform(task: Task) -> Result<(), Failure> {
    let paths = Paths::find()?;
    match task {
        Task::Build { names, pgo } => build::binaries(&paths, &names, pgo.read()?.as_ref()),
        Task::Pgo { profiles } => pgo::build(&paths, &Profiles::read(profiles.as_deref())?),
        Task::Tools { groups } => tools::build(&paths, &groups.iter().map(String::as_str).collect::<Vec<_>>()),
        Task::Clients => {
            clients::build(&paths).and_then(|()| python::build(&paths)).and_then(|()| azurite::build(&paths))
        }
        Task::Debian => debian::build(&paths),
        Task::Images => images::build(&paths),
        Task::Previous => previous::images(&paths),
        Task::Release { archs, profiles } => {
            let archs = if archs.is_empty() { Arch::ALL.to_vec() } else { archs };
            release::build_artifacts(
                &paths,
                &archs.into_iter().map(Build::Release).collect::<Vec<_>>(),
                &Profiles::read(profiles.as_deref())?,
                paths.release(),
            )
        }
        Task::ReleaseImages { registry, pgo } => {
            release::host_images(&paths, registry.as_deref(), pgo.read()?.as_ref())
        }
        Task::Test { groups } => test::run(&paths, &groups),
        Task::Verify => verify::verify(&paths),
        Task::Advisories => verify::advisories(&paths),
        Task::Fix => verify::fix(&paths),
        Task::Fuzz(arguments) => fuzz::run(&paths, &arguments),
        Task::Mutants(arguments) => mutants::run(&paths, &arguments),
        Task::Tidy => tidy::check(&paths.checkout),
    }
}
