//! Runs simulations with each mutant in turn, and prints the seed that detects it.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZero;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::switches::MUTANT_ENV;
use crate::run::Failure;

/// Maximum number of characters to print of a violation.
const FINDING_LENGTH: usize = 160;
/// Marks the mutants that `dev/raft-simulator` runs.
pub const RAFT_PREFIX: &str = "raft-";
/// The simulator's flag for the mutants with each prefix. etcd's nodes have no mutants, and would only hide ours.
const FLAGS: [(&str, &str); 2] = [("takeover-", "--takeover"), (RAFT_PREFIX, "--no-etcd")];
/// The seeds that run a mutant's script. Later ones choose as usual, in case the script no longer detects it.
const SCRIPT_SEEDS: u64 = 40;

/// A seed that detects a mutant, and the violation that it reports.
struct Detection {
    seed: u64,
    finding: String,
}

/// Runs each mutant for at most `timeout`, and prints the result. Fails if any mutant survives.
pub fn run(
    binary: &Path,
    names: &[String],
    scripts: &BTreeMap<String, String>,
    timeout: Duration,
) -> Result<(), Failure> {
    let width = names.iter().map(String::len).max().unwrap_or_default();
    println!("{:width$}  {:>6}  {:>7}  finding", "mutant", "seed", "seconds");
    let mut found = 0;
    for name in names {
        let started = Instant::now();
        let script = scripts.get(name).map(String::as_str);
        let trial = search(|mutant, seed| simulate(binary, &flags(name, script, seed), mutant, seed), name, timeout);
        let seconds = started.elapsed().as_secs();
        found += usize::from(trial.is_some());
        let (seed, finding) = match trial {
            Some(Detection { seed, finding }) => (seed.to_string(), finding.chars().take(FINDING_LENGTH).collect()),
            None => ("-".to_owned(), "NOT FOUND".to_owned()),
        };
        println!("{name:width$}  {seed:>6}  {seconds:>7}  {finding}");
    }
    println!("to see the events of a finding: {MUTANT_ENV}=MUTANT {} --seed SEED --trace", binary.display());
    FLAGS.iter().for_each(|(prefix, flag)| println!("for a mutant named {prefix}*, add {flag}"));
    println!("for a mutant that names a script, and a seed up to {SCRIPT_SEEDS}, add --script NAME instead");
    println!("{found} of {} mutants found", names.len());
    if found == names.len() { Ok(()) } else { Err(Failure("the simulator has missed a mutant".into())) }
}

/// Returns the simulator's flags for one seed of a mutant.
fn flags<'a>(name: &str, script: Option<&'a str>, seed: u64) -> Vec<&'a str> {
    match script {
        Some(script) if seed <= SCRIPT_SEEDS => vec!["--script", script],
        _ => FLAGS.iter().filter(|(prefix, _)| name.starts_with(prefix)).map(|(_, flag)| *flag).collect(),
    }
}

/// Runs seeds on all CPUs until one detects the mutant. `simulate` returns the seed's violation, if any.
fn search(
    simulate: impl Fn(&str, u64) -> io::Result<Option<String>> + Sync,
    mutant: &str,
    timeout: Duration,
) -> Option<Detection> {
    let (started, next, found) = (Instant::now(), AtomicU64::new(1), OnceLock::new());
    let try_seeds = || {
        while found.get().is_none() && started.elapsed() < timeout {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            let Some(finding) = simulate(mutant, seed)? else {
                continue;
            };
            // A seed that also fails without the mutant doesn't count.
            if simulate("", seed)?.is_none() {
                // Another thread may have found the mutant at the same time.
                let _ = found.set(Detection { seed, finding });
            }
        }
        Ok::<(), io::Error>(())
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| try_seeds().inspect_err(|error| eprintln!("a seed can't be simulated: {error}")));
        }
    });
    found.into_inner()
}

/// Simulates a seed and returns the violation, if any.
fn simulate(binary: &Path, flags: &[&str], mutant: &str, seed: u64) -> io::Result<Option<String>> {
    let mut command = Command::new(binary);
    command.args(["--seed", &seed.to_string()]).env(MUTANT_ENV, mutant).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.args(flags).output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let report = text.lines().rev().find_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(match report {
        Some(report) => report["finding"].as_str().map(str::to_owned),
        None => Some(format!("the simulation exited without a report ({})", output.status)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_first_seeds_run_script_of_mutant() {
        assert_eq!(flags("takeover-wrong", Some("count"), SCRIPT_SEEDS), ["--script", "count"]);
        assert_eq!(flags("takeover-wrong", Some("count"), SCRIPT_SEEDS + 1), ["--takeover"]);
        assert!(flags("wrong", None, 1).is_empty());
    }

    #[test]
    fn mutant_is_detected_only_by_seed_that_passes_on_unmutated_code() {
        let simulate = |mutant: &str, seed: u64| {
            let is_found = mutant == "wrong" && seed >= 5 || seed == 6;
            Ok(is_found.then(|| format!("found by {seed}")))
        };
        let Detection { seed, finding } = search(simulate, "wrong", Duration::from_secs(30)).unwrap();
        assert!(seed >= 5 && seed != 6 && finding == format!("found by {seed}"), "{seed}: {finding}");
        assert!(search(simulate, "equal", Duration::from_millis(10)).is_none());
    }
}
