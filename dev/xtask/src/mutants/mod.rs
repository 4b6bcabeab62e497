//! Puts deliberate mistakes into a copy of the product's code, and shows which of them the simulator finds. A check that has never failed
//! proves nothing.
//!
//! - [`mutant`] reads a mistake and finds its place in the sources.
//! - [`switches`] puts all mistakes into the sources, each behind a switch, so that one build is enough.
//! - [`copy`] makes this build beside the checkout.
//! - [`trial`] simulates clusters with one mistake until the simulator finds it.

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
    /// Longest time for each mutant, in minutes.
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

/// Returns a line for each mutant that doesn't fit the sources any more.
pub fn misfits(checkout: &Path) -> Result<Vec<String>, Failure> {
    Ok(switches::put_in(checkout)?.misfits)
}
