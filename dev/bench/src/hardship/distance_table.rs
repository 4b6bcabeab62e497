//! Compares both servers at each round-trip time, pooling the calls of all rounds.

use std::fmt::Write as _;

use super::distance::{Call, Role, SERIES, Samples, name};
use super::load::{DEADLINE, millis};
use super::table::{LATENCY_TOLERANCE_MS, SUCCESS_TOLERANCE, is_longer, verdict};
use crate::report::statistics::percentile;

const CALLS: [Call; 2] = [Call::Write, Call::Read];
const PERCENTS: [usize; 2] = [50, 99];

/// Returns the percentage of successful calls of a kind.
fn succeeded(samples: &Samples, call: Call) -> f64 {
    let series = SERIES.iter().zip(&samples.latencies_ms).filter(|((kind, _), _)| *kind == call);
    let calls: Vec<&Option<f64>> = series.flat_map(|(_, latencies)| latencies).collect();
    100.0 * calls.iter().filter(|latency| latency.is_some()).count() as f64 / calls.len() as f64
}

/// Returns a percentile of the latencies of a series. A failed call counts as the full timeout.
fn latency_ms(samples: &Samples, series: usize, percent: usize) -> f64 {
    let latencies = samples.latencies_ms[series].iter().map(|latency| latency.unwrap_or(millis(DEADLINE)));
    percentile(&latencies.collect::<Vec<_>>(), percent)
}

fn noun(call: Call) -> &'static str {
    match call {
        Call::Write => "write",
        Call::Read => "read",
    }
}

fn title((call, role): (Call, Role)) -> String {
    let target = match role {
        Role::Leader => "the leader",
        Role::Follower => "a follower",
    };
    format!("{} at {target}", noun(call))
}

/// Returns the names of the figures in which Quorate is worse.
fn worse(upstream: &Samples, ours: &Samples) -> Vec<String> {
    let mut worse = Vec::new();
    if ours.elections > upstream.elections {
        worse.push("elections".to_owned());
    }
    for call in CALLS {
        if succeeded(ours, call) < succeeded(upstream, call) - SUCCESS_TOLERANCE {
            worse.push(format!("{}s that succeeded", noun(call)));
        }
    }
    for (at, series) in SERIES.into_iter().enumerate() {
        for percent in PERCENTS {
            if is_longer(latency_ms(ours, at, percent), latency_ms(upstream, at, percent), LATENCY_TOLERANCE_MS) {
                worse.push(format!("p{percent} of a {}", title(series)));
            }
        }
    }
    worse
}

/// Formats the table. Each row has a round trip in ms, and the measurements of etcd and Quorate.
pub fn table(rows: &[(u64, [Samples; 2])]) -> String {
    let latencies = SERIES.map(|series| format!("{}, p50 / p99 ms", title(series))).join(" | ");
    let mut text = format!(
        "| round trip | server | elections | writes that succeeded | reads that succeeded | {latencies} | quorate at least as good |\n\
         |---|---|---:|---:|---:|---:|---:|---:|---:|---|\n"
    );
    for (round_trip_ms, [upstream, ours]) in rows {
        let verdict = verdict(&worse(upstream, ours).join(", "));
        for (server, samples, verdict) in [("upstream", upstream, ""), ("quorate", ours, verdict.as_str())] {
            // Writing to a `String` can't fail.
            let _ = writeln!(text, "| {} | {server} | {} | {verdict} |", name(*round_trip_ms), cells(samples));
        }
    }
    text
}

pub fn cells(samples: &Samples) -> String {
    let mut cells = vec![samples.elections.to_string()];
    cells.extend(CALLS.map(|call| format!("{:.1} %", succeeded(samples, call))));
    for series in 0..SERIES.len() {
        cells.push(PERCENTS.map(|percent| format!("{:.0}", latency_ms(samples, series, percent))).join(" / "));
    }
    cells.join(" | ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steady(latencies_ms: [f64; 4]) -> Samples {
        Samples { elections: 0, latencies_ms: latencies_ms.map(|latency| vec![Some(latency); 50]) }
    }

    #[test]
    fn regression_in_any_metric_is_reported() {
        let upstream = steady([130.0, 260.0, 130.0, 260.0]);
        assert!(worse(&upstream, &steady([160.0, 130.0, 130.0, 260.0])).is_empty());
        assert_eq!(worse(&upstream, &Samples { elections: 1, ..upstream.clone() }), ["elections"]);
        let slow = steady([130.0, 390.0, 130.0, 260.0]);
        assert_eq!(worse(&upstream, &slow), ["p50 of a write at a follower", "p99 of a write at a follower"]);
        let mut failing = upstream.clone();
        failing.latencies_ms[2][0] = None;
        assert_eq!(worse(&upstream, &failing), ["reads that succeeded", "p99 of a read at the leader"]);
    }

    #[test]
    fn table_includes_elections_and_failures_of_all_rounds() {
        let mut samples = steady([30.0, 60.0, 30.0, 60.0]);
        samples.add(Samples { elections: 2, latencies_ms: [vec![None; 25], vec![], vec![], vec![]] });
        assert_eq!(cells(&samples), "2 | 80.0 % | 100.0 % | 30 / 5000 | 60 / 60 | 30 / 30 | 60 / 60");
    }
}
