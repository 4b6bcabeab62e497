//! Formats the table that compares etcd and Quorate under each fault.

use std::fmt::Write as _;

use super::load::WriteStats;
use crate::report::statistics::median;

/// Tolerances for run-to-run noise. A duration is worse only if it exceeds both the absolute and the relative
/// tolerance.
const GAP_TOLERANCE_MS: f64 = 100.0;
pub const LATENCY_TOLERANCE_MS: f64 = 20.0;
const RATIO_TOLERANCE: f64 = 1.25;
/// Tolerance for the success rate, in percentage points.
pub const SUCCESS_TOLERANCE: f64 = 0.5;

/// Write statistics of one server under one fault, per round. `None` marks a round without a leader.
pub type Rounds = Vec<Option<WriteStats>>;

/// Returns the median of each figure, or `None` if a round had no leader.
fn medians(rounds: &[Option<WriteStats>]) -> Option<WriteStats> {
    let rounds: Vec<WriteStats> = rounds.iter().copied().collect::<Option<_>>()?;
    let median = |value: fn(&WriteStats) -> f64| median(rounds.iter().map(value).collect());
    Some(WriteStats {
        gap_ms: median(|figures| figures.gap_ms),
        succeeded: median(|figures| figures.succeeded),
        p99_ms: median(|figures| figures.p99_ms),
    })
}

/// Returns the names of the figures in which Quorate is worse.
fn worse(upstream: Option<WriteStats>, ours: Option<WriteStats>) -> Vec<&'static str> {
    let (upstream, ours) = match (upstream, ours) {
        (_, None) if upstream.is_some() => return vec!["no leader"],
        (Some(upstream), Some(ours)) => (upstream, ours),
        _ => return Vec::new(),
    };
    [
        (is_longer(ours.gap_ms, upstream.gap_ms, GAP_TOLERANCE_MS), "longest gap"),
        (ours.succeeded < upstream.succeeded - SUCCESS_TOLERANCE, "succeeded"),
        (is_longer(ours.p99_ms, upstream.p99_ms, LATENCY_TOLERANCE_MS), "p99"),
    ]
    .into_iter()
    .filter_map(|(is_worse, name)| is_worse.then_some(name))
    .collect()
}

pub fn is_longer(ours_ms: f64, upstream_ms: f64, tolerance_ms: f64) -> bool {
    ours_ms > (upstream_ms * RATIO_TOLERANCE).max(upstream_ms + tolerance_ms)
}

/// Returns the last cell of a row. `worse` names the figures in which Quorate is worse.
pub fn verdict(worse: &str) -> String {
    if worse.is_empty() { "yes".to_owned() } else { format!("no: {worse}") }
}

/// Formats the table. Each row has the fault's name, and the figures of etcd and Quorate.
pub fn table(rows: &[(&str, [Rounds; 2])]) -> String {
    let mut text = String::from(
        "| fault | server | longest time without a write ms | writes that succeeded | p99 ms | quorate at least as good |\n\
         |---|---|---:|---:|---:|---|\n",
    );
    for (name, [upstream, ours]) in rows {
        let (upstream, ours) = (medians(upstream), medians(ours));
        let verdict = verdict(&worse(upstream, ours).join(", "));
        for (server, figures, verdict) in [("upstream", upstream, ""), ("quorate", ours, verdict.as_str())] {
            // Writing to a `String` can't fail.
            let _ = writeln!(text, "| {name} | {server} | {} | {verdict} |", cells(figures));
        }
    }
    text
}

pub fn cells(figures: Option<WriteStats>) -> String {
    figures.map_or_else(
        || "no leader | | ".to_owned(),
        |WriteStats { gap_ms, succeeded, p99_ms }| format!("{gap_ms:.0} | {succeeded:.1} % | {p99_ms:.0}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(gap_ms: f64, succeeded: f64, p99_ms: f64) -> Option<WriteStats> {
        Some(WriteStats { gap_ms, succeeded, p99_ms })
    }

    #[test]
    fn regression_beyond_tolerance_is_reported() {
        let upstream = figures(1000.0, 99.0, 50.0);
        assert!(worse(upstream, figures(1249.0, 98.6, 69.0)).is_empty());
        assert_eq!(worse(upstream, figures(1251.0, 99.0, 50.0)), ["longest gap"]);
        assert_eq!(worse(upstream, figures(1000.0, 98.4, 71.0)), ["succeeded", "p99"]);
    }

    #[test]
    fn leaderless_cluster_ranks_worst() {
        assert_eq!(worse(figures(15000.0, 0.0, 5000.0), None), ["no leader"]);
        assert!(worse(None, figures(15000.0, 0.0, 5000.0)).is_empty());
        assert!(worse(None, None).is_empty());
    }

    #[test]
    fn single_leaderless_round_is_reported() {
        let samples = figures(10.0, 100.0, 5.0);
        let text = table(&[("a fault", [vec![samples, samples], vec![samples, None]])]);
        assert!(text.ends_with(
            "| a fault | upstream | 10 | 100.0 % | 5 |  |\n| a fault | quorate | no leader | |  | no: no leader |\n"
        ));
    }
}
