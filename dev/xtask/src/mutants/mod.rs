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

use crate::place::Place;
use crate::run::Failure;
use switches::Switched;

#[derive(clap::Args)]
pub struct Arguments {
    /// Tries only this mutant: the name of a file in server/simulator/mutants/. May be repeated.
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Time limit per mutant, in minutes.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
}

pub fn run(place: &Place, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { only, minutes } = arguments;
    let Switched { mut names, texts, misfits } = switches::put_in(&place.checkout)?;
    if !misfits.is_empty() {
        return Err(Failure(misfits.join("\n")));
    }
    if let Some(unknown) = only.iter().find(|name| !names.contains(name)) {
        return Err(Failure(format!("no mutant has the name {unknown}")));
    }
    names.retain(|name| only.is_empty() || only.contains(name));
    let program = copy::build(place, &texts)?;
    trial::run(&program, &names, Duration::from_secs(60 * minutes))
}

/// Returns an error message for each mutant that no longer applies to the source.
pub fn misfits(checkout: &Path) -> Result<Vec<String>, Failure> {
    Ok(switches::put_in(checkout)?.misfits)
}
