//! Runs etcd's load generator against three etcd members and three Quorate members, alternately on one machine.
//!
//! Both clusters run all the time, and one is idle while the other is measured. The order changes from run to run, so
//! that a machine that becomes slower affects both. The members' CPU time is measured too, because the
//! generator uses the same cores and the rates alone don't show how much a server uses.

use std::time::Duration;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::{MIB, costs};
use crate::driver::workload::{KEY, Summary, Workload};
use crate::report::table::{FLAVOURS, Metric, Table, column, higher, lower};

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
}

/// Result of one run of a workload against one cluster.
#[derive(Clone, Copy)]
pub struct Sample {
    summary: Summary,
    /// CPU time of all members per request.
    pub cpu_us: f64,
    /// Resident memory of all three members together, right after the run.
    rss_mib: f64,
}

impl Sample {
    fn figures(self, workload: &Workload) -> impl Iterator<Item = (Metric<'static>, f64)> {
        let Sample { summary: Summary { requests_per_second, p50_ms, p99_ms }, cpu_us, rss_mib } = self;
        // A workload with many events per call fixes the throughput itself.
        let throughput = (workload.responses_per_call == 1).then(|| (higher("throughput", "/s"), requests_per_second));
        throughput.into_iter().chain([
            (lower("p50", "ms"), p50_ms),
            (lower("p99", "ms"), p99_ms),
            (lower("CPU time per request", "µs"), cpu_us),
            (lower("memory", "MiB"), rss_mib),
        ])
    }
}

/// Measures all `workloads`. `meaning` is a sentence about them for the table's caption.
pub async fn measure(arguments: &Arguments, workloads: &[Workload], meaning: &str) -> Result<Vec<Table>, Error> {
    let chosen = || workloads.iter().copied().filter(|workload| workload.name.contains(&arguments.only));
    if chosen().next().is_none() {
        let names: Vec<&str> = workloads.iter().map(|workload| workload.name).collect();
        return Err(Error::Unexpected {
            what: "--only must be a part of one of these names".into(),
            detail: names.join("; "),
        });
    }
    let mut clusters = Vec::new();
    for flavour in FLAVOURS {
        let cluster = Cluster::builder(flavour, 3).start().await?;
        Ctl::etcdctl(Flavour::Upstream, &cluster.endpoints())?.run(&["put", KEY, "value"]).await?.success()?;
        clusters.push((flavour, cluster));
    }
    let mut table = Table::new(format!(
        "Three members under etcd's load generator, in interleaved rounds. CPU time and resident memory are summed \
         over the members. {meaning}"
    ));
    for round in 0..arguments.rounds {
        for (at, workload) in chosen().enumerate() {
            // Alternate which server goes first.
            let first = if (round + at).is_multiple_of(2) { Flavour::Upstream } else { Flavour::Quorate };
            clusters.sort_by_key(|(flavour, _)| *flavour != first);
            for (flavour, cluster) in &mut clusters {
                let sample = run(&workload, cluster, arguments.scale).await?;
                table.record(workload.name, column(*flavour), sample.figures(&workload));
            }
        }
    }
    Ok(vec![table])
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
        cpu_us: (after.cpu_seconds - before.cpu_seconds) * 1e6 / (total * workload.responses_per_call) as f64,
        rss_mib: after.rss_bytes as f64 / MIB,
    })
}
