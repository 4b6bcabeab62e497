//! Formats the results.

use super::load::Load;
use super::rounds::{Sample, Series};
use super::server::FLOOR;
use crate::driver::servers::{BASELINE, ETCD, QUORATE};
use crate::report::statistics::median;

type Figure = fn(&Sample) -> f64;

/// Each goal's load and figure, and the highest ratio of Quorate to etcd that meets it.
pub const GOALS: [(Load, &str, Figure, f64); 7] = [
    (Load::OneClient, "CPU ms", |sample| sample.cpu_ms, 0.4),
    (Load::OneClient, "p50 ms", |sample| sample.p50_ms, 0.5),
    (Load::LargePuts(200), "CPU ms", |sample| sample.cpu_ms, 0.4),
    (Load::LargePuts(200), "p50 ms", |sample| sample.p50_ms, 0.6),
    (Load::Reads(200), "CPU ms", |sample| sample.cpu_ms, 0.35),
    (Load::Reads(200), "p50 ms", |sample| sample.p50_ms, 0.6),
    (Load::Idle, "CPU ms/s", |sample| sample.cpu_ms, 0.3),
];

/// Formats a row for each of the [`GOALS`].
pub fn goals(all: &[Series]) -> String {
    let others: Vec<&str> =
        [FLOOR, BASELINE].into_iter().filter(|name| all.iter().any(|series| series.server == *name)).collect();
    let mut text = format!("| | {ETCD} | {QUORATE} | ratio | goal |");
    text.extend(others.iter().map(|name| format!(" {name} | {QUORATE} / {name} |")));
    text += &format!("\n|---|{}\n", "---:|".repeat(4 + 2 * others.len()));
    for (load, what, figure, goal) in GOALS {
        let of = |server: &str| {
            let series = all.iter().find(|series| series.load == load && series.server == server);
            series.map_or(f64::NAN, |series| median_of(series, figure))
        };
        let mut values = vec![of(ETCD), of(QUORATE), of(QUORATE) / of(ETCD), goal];
        values.extend(others.iter().flat_map(|&name| [of(name), of(QUORATE) / of(name)]));
        let cells: Vec<String> = values.into_iter().map(|value| cell(value, 2)).collect();
        text += &format!("| {load}: {what} | {} |\n", cells.join(" | "));
    }
    text
}

/// Formats a row for each series, with all its figures.
pub fn details(all: &[Series]) -> String {
    let mut text = String::from(
        "| load | server | completed/s | CPU ms | p50 ms | p99 ms | event p50 ms | event p99 ms | wake-ups | \
         system calls |\n|---|---|---:|---:|---:|---:|---:|---:|---:|---:|\n",
    );
    for series in all {
        let cells = [
            cell(median_of(series, |sample| sample.per_second), 0),
            cell(median_of(series, |sample| sample.cpu_ms), 3),
            cell(median_of(series, |sample| sample.p50_ms), 2),
            cell(median_of(series, |sample| sample.p99_ms), 2),
            cell(median_of(series, |sample| sample.event_p50_ms), 2),
            cell(median_of(series, |sample| sample.event_p99_ms), 2),
            cell(median_of(series, |sample| sample.wake_ups), 1),
            cell(series.syscalls.unwrap_or(f64::NAN), 1),
        ];
        text += &format!("| {} | {} | {} |\n", series.load, series.server, cells.join(" | "));
    }
    text
}

fn median_of(series: &Series, figure: Figure) -> f64 {
    median(series.samples.iter().map(figure).collect())
}

fn cell(value: f64, decimals: usize) -> String {
    if value.is_finite() { format!("{value:.decimals$}") } else { "-".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_show_ratios_to_etcd_and_floor() {
        let all = [(ETCD, 2.0), (QUORATE, 1.0), (FLOOR, 0.25)].map(|(server, cpu_ms)| {
            let samples = vec![Sample { cpu_ms, ..Sample::default() }];
            Series { load: Load::OneClient, server, samples, syscalls: None }
        });
        let table = goals(&all);
        assert!(table.contains("| one client's put: CPU ms | 2.00 | 1.00 | 0.50 | 0.40 | 0.25 | 4.00 |\n"), "{table}");
        assert!(table.ends_with("| idle: CPU ms/s | - | - | - | 0.30 | - | - |\n"), "{table}");
    }
}
