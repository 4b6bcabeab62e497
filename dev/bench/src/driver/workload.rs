//! Workloads for etcd's load generator, and the parser of its report.

/// A workload for the load generator.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Name in the table.
    pub name: &'static str,
    /// Whether all requests go to the leader. Otherwise they are spread over all members, round-robin.
    pub to_leader: bool,
    /// Command-line arguments for etcd's `benchmark` tool, except for the endpoints and the number of calls.
    pub arguments: &'static [&'static str],
    /// The flag of etcd's `benchmark` tool that sets the number of calls. Its value is `total` multiplied by `--scale`.
    pub total_flag: &'static str,
    pub total: u64,
    /// Number of results that the load generator counts per call. Normally 1. In a watch workload, one put yields one
    /// event per watcher.
    pub responses_per_call: u64,
}

/// Default workload settings: all calls go to the leader, and each call yields one response.
const DEFAULTS: Workload = Workload {
    name: "",
    to_leader: true,
    arguments: &[],
    total_flag: "--total",
    total: 100_000,
    responses_per_call: 1,
};

/// Arguments for puts from 1000 clients on 100 connections.
const PUT_FROM_1000: &[&str] = &[
    "--conns=100",
    "--clients=1000",
    "put",
    "--key-size=8",
    "--val-size=256",
    "--sequential-keys",
    "--key-space-size=100000",
];

pub const PUTS_TO_LEADER: Workload =
    Workload { name: "put, 1000 clients, 100 connections, to the leader", arguments: PUT_FROM_1000, ..DEFAULTS };

pub const LINEARIZABLE_RANGES: Workload = Workload {
    name: "range of one key, linearizable, 1000 clients, to the leader",
    arguments: &["--conns=100", "--clients=1000", "range", KEY, "--consistency=l"],
    ..DEFAULTS
};

/// Puts and ranges. Puts use the keys of a limited key space in sequence, so they both create and overwrite keys.
pub const PUTS_AND_RANGES: [Workload; 5] = [
    Workload {
        name: "put, 1 client",
        arguments: &[
            "--conns=1",
            "--clients=1",
            "put",
            "--key-size=8",
            "--val-size=256",
            "--sequential-keys",
            "--key-space-size=100000",
        ],
        total: 3_000,
        ..DEFAULTS
    },
    PUTS_TO_LEADER,
    Workload {
        name: "put, 1000 clients, 100 connections, over all members",
        to_leader: false,
        arguments: PUT_FROM_1000,
        ..DEFAULTS
    },
    LINEARIZABLE_RANGES,
    Workload {
        name: "range of one key, serializable, 1000 clients, to the leader",
        arguments: &["--conns=100", "--clients=1000", "range", KEY, "--consistency=s"],
        ..DEFAULTS
    },
];

/// Watchers of one key. The generator measures the time from the response to a put until each watcher has its event.
/// The rate is fixed, so that both servers do the same work.
pub const FAN_OUT: [Workload; 1] = [Workload {
    name: "10 puts/s for 10,000 watchers on 200 streams",
    to_leader: false,
    arguments: &[
        "--conns=10",
        "--clients=10",
        "watch-latency",
        "--streams=200",
        "--watchers-per-stream=50",
        "--val-size=256",
        "--put-rate=10",
    ],
    total_flag: "--put-total",
    total: 300,
    responses_per_call: 10_000,
}];

/// Key that the ranges read. It is written before the first run.
pub const KEY: &str = "range-key";

/// Figures from a report of the load generator.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Summary {
    pub requests_per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

impl Summary {
    /// Parses the generator's report, which has lines such as `Requests/sec: 123.4`, `50% in 0.0012 secs.` and
    /// `99% in 0.0034 secs.` If it has several summaries, the last one counts: `watch-latency` reports puts first, then
    /// events. A report of failed requests has none, although the generator exits with 0 then.
    pub fn parse(report: &str) -> Option<Summary> {
        let (_, last) = report.rsplit_once("\nSummary:\n").filter(|_| !report.contains("Error distribution:"))?;
        let after = |label: &str| {
            let line = last.lines().find_map(|line| line.trim().strip_prefix(label))?;
            line.split_whitespace().next()?.parse::<f64>().ok()
        };
        Some(Summary {
            requests_per_second: after("Requests/sec:")?,
            p50_ms: after("50% in")? * 1000.0,
            p99_ms: after("99% in")? * 1000.0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_reads_last_summary_of_report() {
        let report = "\nSummary:\n  Total:\t1.0 secs.\n  Requests/sec:\t4321.5\n\nLatency distribution:\n  \
            50% in 0.0012 secs.\n  99% in 0.0340 secs.\n  99.9% in 0.1 secs.\n";
        let summary = Summary { requests_per_second: 4321.5, p50_ms: 1.2, p99_ms: 34.0 };
        assert_eq!(Summary::parse(report), Some(summary));
        assert_eq!(Summary::parse("error: no endpoint"), None);
        assert_eq!(Summary::parse(&format!("{report}\nError distribution:\n  [3]\ttimed out\n")), None);
        let of_puts = "\nPut summary:\n\nSummary:\n  Requests/sec:\t10.0\n  50% in 1.0 secs.\n  99% in 2.0 secs.\n";
        assert_eq!(Summary::parse(&format!("{of_puts}\nWatch events summary:\n{report}")), Some(summary));
    }
}
