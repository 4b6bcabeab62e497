//! Runs the regression seeds and a fixed range of other seeds.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use std::ops::Range;
use std::path::Path;

use parking_lot::Mutex;
use quorate_simulator::runs::{Run, cpu_count, run_all};
use quorate_simulator::summary::Summary;

const SIMULATOR: &str = env!("CARGO_BIN_EXE_quorate-simulator");
/// Seeds that have failed in the past.
const REGRESSION_SEEDS: &str = include_str!("../seeds.txt");
/// The seeds of `make test`.
const BASIC_SEEDS: Range<u64> = 1..16;
/// The seeds that `.ci/run` adds. `make simulate` tries more.
const EXTRA_SEEDS: Range<u64> = 16..81;
/// One for each script that finalizes a takeover.
const TAKEOVER_SEEDS: Range<u64> = 1..8;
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
    println!("{summary}");
    assert!(findings.is_empty(), "{}", findings.join("\n"));
    summary
}

/// Reads a line such as `17 40 a lost write`.
fn parse(line: &str) -> Run {
    let mut words = line.split_whitespace();
    let mut number = || words.next().unwrap().parse().unwrap();
    Run { seed: number(), seconds: number(), is_takeover: false }
}

#[test]
fn trace_is_determined_by_seed() {
    let [one, same, other] =
        [1, 1, 2].map(|seed| Run { seed, seconds: SECONDS, is_takeover: false }.report(Path::new(SIMULATOR)).unwrap());
    assert_eq!(one, same);
    assert_ne!(one.trace, other.trace);
}

#[test]
#[ignore = "needs time"]
fn regression_seeds_pass() {
    check(REGRESSION_SEEDS.lines().filter(|line| !line.starts_with('#')).map(parse));
}

#[test]
fn invariants_hold_under_random_faults() {
    let summary = check(BASIC_SEEDS.map(|seed| Run { seed, seconds: SECONDS, is_takeover: false }));
    assert!(summary.faults("installed snapshots") > 0, "no member needed a snapshot");
}

#[test]
#[ignore = "needs time"]
fn invariants_hold_for_more_seeds_and_scripts() {
    let summary = check(EXTRA_SEEDS.map(|seed| Run { seed, seconds: SECONDS, is_takeover: false }));
    assert!(summary.faults("late deliveries") > 0, "no link has delivered late");
    assert!(summary.faults("leader priorities") > 0, "no seed has set leader priorities");
    assert!(summary.faults("faults during steady writes") > 0, "no seed has written steadily");
}

#[test]
fn takeover_is_finalized_despite_faults() {
    let summary = check(TAKEOVER_SEEDS.map(|seed| Run { seed, seconds: SECONDS, is_takeover: true }));
    assert!(summary.faults("installed snapshots") > 0, "no member missed the finalize entry");
}
