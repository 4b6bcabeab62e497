//! Automation that `make` calls, with the same commands on a developer's machine and in CI.
//!
//! - [`build`] builds our binaries. [`release`] builds packages, archives and images of them, for each [`Processor`].
//! - [`prerequisite`] builds the tools and images that tests need. [`mod@test`] runs the tests.
//! - [`verify`] runs the checks that a commit must pass, among them the layout rules of [`tidy`].
//! - [`mod@fuzz`] fuzzes the parsers of untrusted input. [`mutants`] runs mutation tests of the simulator.
//! - [`place`], [`sources`], [`files`] and [`run`] have the paths, files and commands of all tasks.

mod build;
mod files;
mod fuzz;
mod mutants;
mod place;
mod prerequisite;
mod processor;
mod release;
mod run;
mod sources;
mod test;
mod tidy;
mod verify;

use std::process::ExitCode;

use build::Build;
use clap::{Parser, Subcommand};
use place::Place;
use prerequisite::{azurite, clients, debian, earlier, images, schemathesis, tools};
use processor::Processor;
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
    },
    /// Builds the third-party tools of the tests unless they are in the cache, and links them in bin/tools/.
    Tools {
        /// Groups to build, such as etcd, helm or kubernetes. All if omitted.
        groups: Vec<String>,
    },
    /// Builds the test clients for client libraries of other languages, schemathesis and Azurite. Links them in bin/clients/ and bin/tools/.
    Clients,
    /// Bootstraps a Debian root file system for the tests, and links it in bin/tools/.
    Debian,
    /// Builds archives of the container images from the binaries of `cargo build` and bin/tools/, and links them in bin/images/.
    Images,
    /// Builds the binaries of the first release, and the images of earlier releases. Links them in bin/earlier/ and bin/images/.
    Earlier,
    /// Builds the binaries of the previous release, and links them in bin/previous/.
    Previous,
    /// Builds the files of a release in bin/release/.
    Release {
        /// Architectures to build for. All if omitted.
        processors: Vec<Processor>,
    },
    /// Builds everything that the tests need and runs them. The last line is `N passed, M failed`.
    Test {
        /// Groups to run. The first three if omitted.
        groups: Vec<test::Group>,
    },
    /// Checks formatting, clippy, layout rules, dependencies and documentation. Changes nothing.
    Verify,
    /// Formats the code, applies clippy's suggestions, and writes the generated CRDs, the operator's reference page and the transcripts.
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

fn perform(task: Task) -> Result<(), Failure> {
    let place = Place::find()?;
    match task {
        Task::Build { names } => build::binaries(&place, &names),
        Task::Tools { groups } => tools::build(&place, &groups),
        Task::Clients => {
            clients::build(&place).and_then(|()| schemathesis::build(&place)).and_then(|()| azurite::build(&place))
        }
        Task::Debian => debian::build(&place),
        Task::Images => images::build(&place),
        Task::Earlier => earlier::build(&place),
        Task::Previous => earlier::previous(&place),
        Task::Release { processors } => {
            let processors = if processors.is_empty() { Processor::ALL.to_vec() } else { processors };
            release::make(&place, &processors.into_iter().map(Build::Release).collect::<Vec<_>>(), place.release())
        }
        Task::Test { groups } => test::run(&place, &groups),
        Task::Verify => verify::verify(&place),
        Task::Fix => verify::fix(&place),
        Task::Fuzz(arguments) => fuzz::run(&place, &arguments),
        Task::Mutants(arguments) => mutants::run(&place, &arguments),
        Task::Tidy => tidy::check(&place.checkout),
    }
}
