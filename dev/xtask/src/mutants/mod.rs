//! Mutation testing: injects bugs into a copy of the source, to show that the simulator's checks can detect them.
//!
//! - [`mutant`] parses a mutant and locates it in the source.
//! - [`switches`] applies all mutants behind runtime switches, so that one build is enough.
//! - [`copy`] builds the mutated copy.
//! - [`trial`] runs simulations with each mutant until it is detected.

mod copy;
mod mutant;
mod switches;
mod trial;

use std::path::Path;
use std::time::Duration;

use crate::paths::Paths;
use crate::run::Failure;
use switches::MutatedSources;

#[derive(clap::Args)]
pub struct Arguments {
    /// Tries only this mutant: the name of a file in server/simulator/mutants/. May be repeated.
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Time limit per mutant, in minutes.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
}

pub fn run(paths: &Paths, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { only, minutes } = arguments;
    let MutatedSources { mut names, scripts, contents, errors } = switches::apply_all(&paths.checkout)?;
    if !errors.is_empty() {
        return Err(Failure(errors.join("\n")));
    }
    if let Some(unknown) = only.iter().find(|name| !names.contains(name)) {
        return Err(Failure(format!("no mutant has the name {unknown}")));
    }
    names.retain(|name| only.is_empty() || only.contains(name));
    let (raft, server): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.starts_with(trial::RAFT_PREFIX));
    let mut outcome = Ok(());
    for (simulator, names) in [("quorate-raft-simulator", raft), ("quorate-simulator", server)] {
        if !names.is_empty() {
            let binary = copy::build(paths, &contents, simulator)?;
            outcome = outcome.and(trial::run(&binary, &names, &scripts, Duration::from_secs(60 * minutes)));
        }
    }
    outcome
}

/// Returns an error message for each mutant that no longer applies to the source.
pub fn check(checkout: &Path) -> Result<Vec<String>, Failure> {
    Ok(switches::apply_all(checkout)?.errors)
}
