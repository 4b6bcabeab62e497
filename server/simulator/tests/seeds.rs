//! Runs every script, and a fixed range of seeds.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use std::ops::Range;
use std::path::Path;

use parking_lot::Mutex;
use quorate_simulator::runs::{Run, cpu_count, run_all};
use quorate_simulator::simulation::Script;
use quorate_simulator::summary::Summary;

const SIMULATOR: &str = env!("CARGO_BIN_EXE_quorate-simulator");
/// The seeds of `make test`.
const BASIC_SEEDS: Range<u64> = 1..16;
/// The seeds that `.ci/run` adds. `make simulate` tries more.
const EXTRA_SEEDS: Range<u64> = 16..81;
const SECONDS: u64 = 30;

/// Simulates all runs and returns their summary. Panics if any of them fails.
#[track_caller]
fn check(runs: impl Iterator<Item = Run> + Send) -> Summary {
    let results = Mutex::new((Summary::default(), Vec::new()));
    run_all(Path::new(SIMULATOR), cpu_count(), runs, |run, result| {
        let (summary, findings) = &mut *results.lock();
        findings.extend(summary.add(run, result));
    });
    let (summary, findings) = results.into_inner();
    println!("{}\n{summary}", summary.unreached_marks());
    assert!(findings.is_empty(), "{}", findings.join("\n"));
    summary
}

fn run(seed: u64) -> Run {
    Run { seed, seconds: SECONDS, is_takeover: false, script: None }
}

#[test]
fn trace_is_determined_by_seed() {
    let [one, same, other] = [1, 1, 2].map(|seed| run(seed).report(Path::new(SIMULATOR)).unwrap());
    assert_eq!(one, same);
    assert_ne!(one.trace, other.trace);
    assert_eq!(one.marks.values().any(|is_reached| *is_reached), cfg!(debug_assertions));
}

#[test]
fn every_script_passes() {
    // Different seeds vary the cluster size and the latencies.
    let summary = check(Script::all().zip(1..).map(|(script, seed)| Run { script: Some(script), ..run(seed) }));
    for Script { name, .. } in Script::all() {
        assert_eq!(summary.faults(name), 1, "{name} must run once");
    }
}

#[test]
fn mutants_name_only_existing_scripts() {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/mutants")).unwrap() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let script = text.lines().find_map(|line| line.strip_prefix("script: "));
        assert!(script.is_none_or(|name| Script::named(name).is_some()), "{text}");
    }
}

#[test]
fn invariants_hold_under_random_faults() {
    let summary = check(BASIC_SEEDS.map(run));
    assert!(summary.faults("installed snapshots") > 0, "no member needed a snapshot");
}

#[test]
#[ignore = "needs time"]
fn invariants_hold_for_more_seeds() {
    let summary = check(EXTRA_SEEDS.map(run));
    assert!(summary.faults("late deliveries") > 0, "no link has delivered late");
}

#[test]
fn member_that_misses_finalize_entry_installs_snapshot() {
    let script = Script::named("takeover-missed-entry").unwrap();
    let summary = check([Run { script: Some(script), ..run(1) }].into_iter());
    assert!(summary.faults("installed snapshots") > 0, "no member missed the finalize entry");
}
