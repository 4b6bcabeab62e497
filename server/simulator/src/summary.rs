//! Aggregates the reports of many simulations.

use std::collections::BTreeMap;
use std::time::Instant;
use std::{fmt, io};

use crate::runs::Run;
use crate::simulation::Report;

/// Totals of all reports so far. Displays as one line.
pub struct Summary {
    started_at: Instant,
    seeds: u64,
    /// Simulated time.
    seconds: u64,
    responses: u64,
    findings: u64,
    faults: BTreeMap<String, u64>,
    /// Whether any seed has reached each coverage mark.
    marks: BTreeMap<String, bool>,
}

impl Summary {
    pub fn findings(&self) -> u64 {
        self.findings
    }

    /// Returns the number of faults of a kind.
    pub fn faults(&self, kind: &str) -> u64 {
        self.faults.get(kind).copied().unwrap_or_default()
    }

    /// Lists the coverage marks that no seed has reached, one per line below their count.
    pub fn unreached_marks(&self) -> String {
        let unreached = self.marks.iter().filter(|(_, is_reached)| !**is_reached);
        let lines: Vec<String> = unreached.map(|(name, _)| format!("\n  {name}")).collect();
        format!("unreached coverage marks: {} of {}{}", lines.len(), self.marks.len(), lines.concat())
    }

    /// Adds a result. For a failed run, returns the failure and the command that reproduces it.
    pub fn add(&mut self, run: Run, result: io::Result<Report>) -> Option<String> {
        self.seeds += 1;
        self.seconds += run.seconds;
        let finding = match result {
            Ok(Report { responses, faults, marks, finding, .. }) => {
                self.responses += responses;
                for (kind, count) in faults {
                    *self.faults.entry(kind).or_default() += count;
                }
                for (name, is_reached) in marks {
                    *self.marks.entry(name).or_default() |= is_reached;
                }
                finding?
            }
            Err(error) => error.to_string(),
        };
        self.findings += 1;
        Some(format!("seed {}: {finding}\n  {run}", run.seed))
    }
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            seeds: 0,
            seconds: 0,
            responses: 0,
            findings: 0,
            faults: BTreeMap::new(),
            marks: BTreeMap::new(),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { started_at, seeds, seconds, responses, findings, faults, marks: _ } = self;
        let (minutes, hours) = (started_at.elapsed().as_secs() / 60, *seconds as f64 / 3600.0);
        write!(
            f,
            "{minutes} min: {seeds} seeds, {hours:.1} simulated hours, {responses} checked responses, {findings} \
             findings"
        )?;
        let mut separator = "; faults: ";
        for (kind, count) in faults {
            write!(f, "{separator}{count} {kind}")?;
            separator = ", ";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_counts_failures_and_prints_reproduction_command() {
        let mut summary = Summary::default();
        let report = |finding: Option<&str>| Report {
            seed: 0,
            trace: 0,
            responses: 500,
            faults: BTreeMap::from([("cut links".to_owned(), 3), ("pauses".to_owned(), 1)]),
            marks: BTreeMap::new(),
            finding: finding.map(str::to_owned),
        };
        let run = |seed| Run { seed, seconds: 1800, is_takeover: false, script: None };
        assert_eq!(summary.add(run(1), Ok(report(None))), None);
        let found = summary.add(run(2), Ok(report(Some("a lost write")))).unwrap();
        assert_eq!(found, "seed 2: a lost write\n  make simulate ARGS=\"--seed 2 --seconds 1800 --trace\"");
        assert!(summary.add(run(3), Err(io::Error::other("no report"))).is_some());
        let line =
            "0 min: 3 seeds, 1.5 simulated hours, 1000 checked responses, 2 findings; faults: 6 cut links, 2 pauses";
        assert_eq!(summary.to_string(), line);
    }

    #[test]
    fn summary_lists_marks_that_no_seed_has_reached() {
        let mut summary = Summary::default();
        for (seed, reached) in [(1, "first"), (2, "second")] {
            let marks = ["first", "second", "never"].map(|name| (name.to_owned(), name == reached)).into();
            let report = Report { seed, trace: 0, responses: 0, faults: BTreeMap::new(), marks, finding: None };
            summary.add(Run { seed, seconds: 30, is_takeover: false, script: None }, Ok(report));
        }
        assert_eq!(summary.unreached_marks(), "unreached coverage marks: 1 of 3\n  never");
    }
}
