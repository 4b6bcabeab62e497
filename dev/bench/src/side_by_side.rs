//! Runs etcd's load generator against three etcd members and three Quorate members, alternately on one machine.
//!
//! Both clusters run all the time, and one is idle while the other is measured. The order changes from run to run, so
//! that a machine that becomes slower affects both. The members' CPU time is measured too, because the
//! generator uses the same cores and the rates alone don't show how much a server uses.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::costs;
use crate::driver::workload::{KEY, Summary, Workload};
use crate::report::publish::publish;
use crate::report::statistics::median;

const RUN_TIMEOUT: Duration = Duration::from_secs(1800);
/// Minimum number of requests in a run. With fewer requests, the generator doesn't report the 99th percentile.
const MIN_REQUESTS: u64 = 1000;

/// Runs etcd's load generator against etcd and Quorate, alternately, and prints a table.
#[derive(Args)]
pub struct Arguments {
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 5, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Factor for the number of requests of every run.
    #[arg(long, default_value_t = 1.0, value_parser = crate::amount::factor)]
    scale: f64,
    /// Runs only workloads whose name contains this string.
    #[arg(long, default_value = "")]
    only: String,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

/// Result of one run of a workload against one cluster.
#[derive(Clone, Copy)]
pub struct Sample {
    summary: Summary,
    pub cpu_seconds_per_1000: f64,
    /// Resident memory of all three members together, right after the run.
    rss_mib: f64,
}

/// Results of one workload on one server.
struct Series {
    workload: Workload,
    flavour: Flavour,
    samples: Vec<Sample>,
}

/// Measures all `workloads` and prints a table. `meaning` is a sentence for the table's caption that explains what
/// counts as one request.
pub async fn measure(arguments: &Arguments, workloads: &[Workload], meaning: &str) -> Result<(), Error> {
    let chosen = || workloads.iter().copied().filter(|workload| workload.name.contains(&arguments.only));
    if chosen().next().is_none() {
        let names: Vec<&str> = workloads.iter().map(|workload| workload.name).collect();
        return Err(Error::Unexpected {
            what: "--only must be a part of one of these names".into(),
            detail: names.join("; "),
        });
    }
    let mut clusters = Vec::new();
    for flavour in [Flavour::Upstream, Flavour::Quorate] {
        let cluster = Cluster::builder(flavour, 3).start().await?;
        Ctl::etcdctl(Flavour::Upstream, &cluster.endpoints())?.run(&["put", KEY, "value"]).await?.success()?;
        clusters.push((flavour, cluster));
    }
    let mut series: Vec<Series> = chosen()
        .flat_map(|workload| [Flavour::Upstream, Flavour::Quorate].map(|flavour| (workload, flavour)))
        .map(|(workload, flavour)| Series { workload, flavour, samples: Vec::new() })
        .collect();
    for round in 0..arguments.rounds {
        for (at, workload) in chosen().enumerate() {
            // Alternate which server goes first.
            let first = if (round + at).is_multiple_of(2) { Flavour::Upstream } else { Flavour::Quorate };
            clusters.sort_by_key(|(flavour, _)| *flavour != first);
            for (flavour, cluster) in &mut clusters {
                let sample = run(&workload, cluster, arguments.scale).await?;
                let rate = sample.summary.requests_per_second;
                eprintln!("round {}: {}: {flavour}: {rate:.0}/s", round + 1, workload.name);
                let own = |one: &&mut Series| one.flavour == *flavour && one.workload.name == workload.name;
                if let Some(one) = series.iter_mut().find(own) {
                    one.samples.push(sample);
                }
            }
        }
    }
    let table = table(&series, arguments.rounds, meaning);
    publish(&table, arguments.output.as_deref())
}

pub async fn run(workload: &Workload, cluster: &mut Cluster, scale: f64) -> Result<Sample, Error> {
    let min = MIN_REQUESTS.div_ceil(workload.responses_per_call);
    let total = ((workload.total as f64 * scale) as u64).max(min);
    let mut arguments = vec![format!("--endpoints={}", cluster.endpoints().join(","))];
    if workload.to_leader {
        arguments.push("--target-leader".to_owned());
    }
    arguments.extend(workload.arguments.iter().map(|&argument| argument.to_owned()));
    arguments.push(format!("{}={total}", workload.total_flag));
    let before = costs(cluster)?;
    let report = Ctl::new(tool("benchmark")?).timeout(RUN_TIMEOUT).run(&arguments).await?.success()?;
    let after = costs(cluster)?;
    let what = format!("the report of the load generator for {}", workload.name);
    let summary = Summary::parse(&report).ok_or(Error::Unexpected { what, detail: report })?;
    Ok(Sample {
        summary,
        cpu_seconds_per_1000: (after.cpu_seconds - before.cpu_seconds) * 1000.0
            / (total * workload.responses_per_call) as f64,
        rss_mib: after.rss_bytes as f64 / f64::from(1 << 20),
    })
}

fn table(series: &[Series], rounds: usize, meaning: &str) -> String {
    let mut text = format!("Three members on one machine, medians of {rounds} interleaved rounds. {meaning}\n\n");
    text += "| workload | server | requests/s | p50 ms | p99 ms | members' CPU s per 1000 | members' RSS MiB |\n";
    text += "|---|---|---:|---:|---:|---:|---:|\n";
    for Series { workload, flavour, samples } in series {
        let column = |value: fn(&Sample) -> f64| median(samples.iter().map(value).collect());
        // Writing to a `String` can't fail.
        let _ = writeln!(
            text,
            "| {} | {flavour} | {:.0} | {:.2} | {:.2} | {:.4} | {:.0} |",
            workload.name,
            column(|sample| sample.summary.requests_per_second),
            column(|sample| sample.summary.p50_ms),
            column(|sample| sample.summary.p99_ms),
            column(|sample| sample.cpu_seconds_per_1000),
            column(|sample| sample.rss_mib),
        );
    }
    text
}
