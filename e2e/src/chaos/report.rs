//! What one server did in a trial.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use super::clients::{Probe, Sample};
use super::trial::{Event, Word};
use crate::history::HistoryStats;

#[derive(Debug, Default)]
pub struct Report {
    pub stages: BTreeMap<Stage, StageReport>,
    /// The commands that kept failing.
    pub failures: BTreeMap<Stage, String>,
    /// How long the commands of the other stages took.
    pub command_seconds: BTreeMap<Stage, f64>,
    /// The stages whose event hit a member while another one led.
    pub spared_leader: BTreeSet<Stage>,
    pub violations: Vec<String>,
    pub history: HistoryStats,
    /// The most that any member has used.
    pub peaks: BTreeMap<Resource, u64>,
    /// Each voter's metrics at the end.
    pub metrics: BTreeMap<usize, String>,
    /// The logs of members and clients, by file name.
    pub logs: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    SetUp,
    /// Before the first event.
    Conditions,
    During(Event),
    After(Event),
    /// After the conditions have ended.
    Recovery,
    Checks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Exits,
    JoinerExits,
    /// On the threads that send heartbeats. Only development builds log them.
    LongComputations,
    Threads,
    MemoryMib,
    DiskMib,
    LogLines,
}

#[derive(Debug, Default)]
pub struct StageReport {
    /// In seconds since the clients connected.
    pub span: Range<f64>,
    pub elections: u64,
    pub probes: BTreeMap<Probe, Availability>,
}

/// How a probe was served in a stage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Availability {
    /// The longest time without a successful response.
    pub outage_seconds: f64,
    /// The share of requests that failed.
    pub failed: f64,
    pub failures: usize,
    /// Whether a request that was sent in the stage also succeeded in it, and none has failed since.
    pub is_served: bool,
    pub last_error: String,
}

impl Report {
    pub(super) fn record_usage(&mut self, resource: Resource, used: u64) {
        let peak = self.peaks.entry(resource).or_default();
        *peak = used.max(*peak);
    }
}

impl StageReport {
    /// `samples` are in the order in which they returned.
    pub(super) fn new(span: Range<f64>, samples: &[&Sample]) -> Self {
        let term_at = |time| {
            let known = || samples.iter().filter(|sample| sample.term > 0);
            known().rfind(|sample| sample.returned < time).or(known().next()).map_or(0, |sample| sample.term)
        };
        let mut by_probe = BTreeMap::<&Probe, Vec<&Sample>>::new();
        samples.iter().for_each(|sample| by_probe.entry(&sample.probe).or_default().push(sample));
        let probes = by_probe.into_iter().map(|(probe, samples)| (probe.clone(), Availability::new(&span, &samples)));
        Self { elections: term_at(span.end).saturating_sub(term_at(span.start)), probes: probes.collect(), span }
    }

    /// Returns whether each member serves its own client's writes, reads and watch.
    pub fn is_served(&self) -> bool {
        let counts = |probe: &Probe| probe.target != "all" && matches!(&*probe.name, "writes" | "reads" | "watch");
        self.probes.iter().all(|(probe, availability)| availability.is_served || !counts(probe))
    }

    pub fn seconds(&self) -> f64 {
        self.span.end - self.span.start
    }
}

impl Availability {
    fn new(span: &Range<f64>, samples: &[&Sample]) -> Self {
        let returned = || samples.iter().filter(|sample| span.contains(&sample.returned));
        let successes = returned().filter(|sample| sample.error.is_none()).map(|sample| sample.returned);
        let times: Vec<f64> = [span.start].into_iter().chain(successes).chain([span.end]).collect();
        // The next stage's event may fail the last requests.
        let is_cut_off = |sample: &Sample| sample.sent > span.end - 3.0 && sample.returned > span.end;
        let sent = || samples.iter().filter(|sample| span.contains(&sample.sent) && !is_cut_off(sample));
        let errors: Vec<&String> = sent().filter_map(|sample| sample.error.as_ref()).collect();
        let latest = returned().filter(|sample| sample.sent > span.start).max_by(|a, b| a.sent.total_cmp(&b.sent));
        Self {
            outage_seconds: times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max),
            failed: errors.len() as f64 / sent().count().max(1) as f64,
            failures: errors.len(),
            is_served: latest.is_some_and(|sample| sample.error.is_none()),
            last_error: errors.last().map(|error| error.replace('\n', "; ")).unwrap_or_default(),
        }
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Stage::SetUp => f.write_str("in the set-up"),
            Stage::Conditions => f.write_str("before any event"),
            Stage::During(event) => write!(f, "during {}", Word::from(event)),
            Stage::After(event) => write!(f, "after {}", Word::from(event)),
            Stage::Recovery => f.write_str("in the recovery"),
            Stage::Checks => f.write_str("in the final checks"),
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Resource::Exits => "exits",
            Resource::JoinerExits => "exits after `member add`",
            Resource::LongComputations => "long computations",
            Resource::Threads => "threads",
            Resource::MemoryMib => "MiB of anonymous memory",
            Resource::DiskMib => "MiB of disk space",
            Resource::LogLines => "log lines",
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut stages = Vec::from_iter(&self.stages);
        stages.sort_by(|(_, a), (_, b)| a.span.start.total_cmp(&b.span.start));
        for (stage, StageReport { span, elections, probes }) in stages {
            writeln!(f, "{stage}, {:.1} to {:.1} s: {elections} elections", span.start, span.end)?;
            for (probe, Availability { outage_seconds, failed, is_served, last_error, .. }) in probes {
                if *failed > 0.0 || *outage_seconds > 2.5 {
                    let (percent, state) = (failed * 100.0, if *is_served { "" } else { ", not served" });
                    writeln!(f, "  {probe}: outage {outage_seconds:.1} s{state}, {percent:.0} % failed {last_error}")?;
                }
            }
        }
        self.failures.iter().try_for_each(|(stage, failure)| writeln!(f, "{stage}: {failure}"))?;
        self.violations.iter().try_for_each(|violation| writeln!(f, "{violation}"))?;
        self.peaks.iter().try_for_each(|(resource, peak)| write!(f, "{peak} {resource}, "))?;
        writeln!(f, "{} writes and {} reads checked", self.history.writes, self.history.reads)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_cut_at_the_end_of_the_stage() {
        let probe = Probe { target: "all".into(), name: "writes".into() };
        let requests = [(0.5, 1.0, None, 2), (2.0, 3.0, Some("no leader".into()), 2), (4.0, 8.0, None, 5)];
        let samples =
            requests.map(|(sent, returned, error, term)| Sample { probe: probe.clone(), sent, returned, error, term });
        let figures = |span| {
            let stage = StageReport::new(span, &samples.each_ref());
            (stage.probes[&probe].outage_seconds, stage.probes[&probe].is_served, stage.elections)
        };
        assert_eq!(figures(0.0..6.0), (5.0, false, 0));
        assert_eq!(figures(0.0..9.0), (7.0, true, 3));
    }
}
