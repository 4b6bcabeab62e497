//! Simulates seeds that have failed once, and others.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use std::ops::Range;
use std::path::Path;

use parking_lot::Mutex;
use quorate_simulator::runs::{Run, processors, run_all};
use quorate_simulator::tally::Tally;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-simulator");
/// The seeds that have failed once.
const KNOWN: &str = include_str!("../seeds.txt");
/// Other seeds of each test run, and their simulated time. `make simulate` tries more.
const OTHERS: Range<u64> = 1..201;
const SECONDS: u64 = 30;

/// Simulates all runs, and fails if something is found. Returns their sum.
#[track_caller]
fn check(runs: impl Iterator<Item = Run> + Send) -> Tally {
    let results = Mutex::new((Tally::default(), Vec::new()));
    run_all(Path::new(PROGRAM), processors(), runs, |run, result| {
        let (tally, findings) = &mut *results.lock();
        findings.extend(tally.add(run, result));
    });
    let (tally, findings) = results.into_inner();
    println!("{tally}");
    assert!(findings.is_empty(), "{}", findings.join("\n"));
    tally
}

/// Reads a line such as `17 40 a lost write`.
fn parse(line: &str) -> Run {
    let mut words = line.split_whitespace();
    let mut number = || words.next().unwrap().parse().unwrap();
    Run { seed: number(), seconds: number() }
}

#[test]
fn two_runs_of_a_seed_are_equal_and_other_seeds_differ() {
    let [one, same, other] = [1, 1, 2].map(|seed| Run { seed, seconds: SECONDS }.report(Path::new(PROGRAM)).unwrap());
    assert_eq!(one, same);
    assert_ne!(one.trace, other.trace);
}

#[test]
fn seeds_that_have_failed_once_find_nothing() {
    check(KNOWN.lines().filter(|line| !line.starts_with('#')).map(parse));
}

#[test]
fn clusters_keep_their_promises() {
    let tally = check(OTHERS.map(|seed| Run { seed, seconds: SECONDS }));
    assert!(tally.faults("installed snapshots") > 0, "no member needed a snapshot");
}
