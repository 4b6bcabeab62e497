//! Runs seeds until one fails. The last line is a report in JSON, which `make mutants` reads.

use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use quorate_raft_simulator::{Counts, Library, simulate};
use serde_json::json;

/// Simulates Quorate's mixed Raft together with etcd's Raft library.
#[derive(Parser)]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of seeds.
    #[arg(long, default_value_t = 1)]
    seeds: usize,
    /// Prints every message and change of state.
    #[arg(long)]
    trace: bool,
    /// Makes all nodes Quorate's, which is faster.
    #[arg(long)]
    no_etcd: bool,
    /// The program that `cargo xtask tools raft` builds.
    #[arg(long, default_value = "bin/tools/raft-nodes")]
    library: PathBuf,
}

fn main() -> ExitCode {
    let Arguments { seed, seeds, trace, no_etcd, library } = Arguments::parse();
    let (library, mut counts) = ((!no_etcd).then(|| Library::spawn(&library)), Counts::new());
    for seed in (seed..).take(seeds) {
        let run = AssertUnwindSafe(|| simulate(seed, library.as_ref(), trace, &mut counts));
        if let Err(reason) = panic::catch_unwind(run) {
            let finding = reason.downcast_ref().map(String::as_str).or(reason.downcast_ref().copied());
            println!("{}", json!({ "seed": seed, "finding": finding.unwrap_or("a panic") }));
            return ExitCode::FAILURE;
        }
    }
    println!("{}", json!({ "passed": seeds, "counts": counts }));
    ExitCode::SUCCESS
}
