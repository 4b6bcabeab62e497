//! Runs the console benchmark.

use std::time::Duration;

use clap::Args;
use etcd_client::TxnOp;
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use quorate_e2e::resource_usage::ResourceUsage;
use tokio::time::sleep;

use super::process::{Console, etcdctl};
use crate::driver::figures::{self, QUOTA};
use crate::driver::fill;
use crate::driver::open_loop::at_fixed_rate;
use crate::driver::pair::ClusterPair;
use crate::report::markdown::thousands;
use crate::report::table::{ETCD, QUORATE, Row, TIMES, Table, lower, neutral};

/// The root Keys page, and a page that lists 100 prefixes.
const ROOT_PAGE: &str = "keys";
const PREFIXES_PAGE: &str = "keys?prefix=/tenants/";
const KEYS_PER_PREFIX: usize = 1000;
/// Number of consoles, or of `etcdctl watch` processes, that run at once. A single one costs the members too little CPU
/// time to measure, so the benchmark runs many and divides the total.
const INSTANCES: usize = 20;
/// Time allowed for the watches to start.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Duration of a measurement with puts.
const LOAD_DURATION: Duration = Duration::from_secs(20);
const MIB: f64 = (1 << 20) as f64;

/// Fills three etcd members and three Quorate members with keys, and measures the console beside `etcdctl watch`.
#[derive(Args)]
pub struct Arguments {
    #[arg(long, default_value_t = 1_000_000, value_parser = crate::amount::count::<usize>)]
    keys: usize,
    /// Number of times that each figure is measured. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Number of puts per second that the watches report.
    #[arg(long, default_value_t = 100, value_parser = crate::amount::count::<u32>)]
    puts: u32,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let Arguments { keys, rounds, puts } = *arguments;
    let mut pair = ClusterPair::start(3, QUOTA, rounds).await?;
    pair.once(lower("filling", "keys"), async |cluster| put_keys(cluster, keys).await).await?;
    let started =
        pair.rounds(lower("start", "ms"), async |cluster| Ok(Console::start(cluster).await?.started_ms)).await?;
    let all =
        pair.rounds(lower("first page of the keys", "ms"), async |cluster| paint(cluster, ROOT_PAGE).await).await?;
    let prefixes =
        pair.rounds(lower("page of 100 prefixes", "ms"), async |cluster| paint(cluster, PREFIXES_PAGE).await).await?;
    let memory = pair.rounds(lower("memory after both pages", "MiB"), async |cluster| memory(cluster).await).await?;
    let unit = "µs/s";
    let watch = pair.rounds(lower("member CPU, watch", unit), async |cluster| watches(cluster, puts).await).await?;
    let visible =
        pair.rounds(lower("member CPU, visible overview", unit), async |cluster| consoles(cluster, true).await).await?;
    let hidden =
        pair.rounds(lower("member CPU, hidden page", unit), async |cluster| consoles(cluster, false).await).await?;
    let relative_cost = relative_cost(&visible, &watch);
    let caption = format!(
        "`etcdctl console` against three members with {} keys. Pages are timed in Chromium, from request to paint. \
         Member CPU is the total for one client; the reference watch receives {puts} puts/s.",
        thousands(keys as u64)
    );
    let rows = vec![started, all, prefixes, memory, watch, visible, hidden, relative_cost];
    Ok(vec![Table { rows, ..Table::new(caption) }])
}

/// Returns the CPU cost of a visible Overview page relative to that of a watch.
fn relative_cost(console: &Row, watch: &Row) -> Row {
    let mut row = Row::new(neutral("visible overview / watch", TIMES));
    for server in [ETCD, QUORATE] {
        row.extend(server, [console.median(server) / watch.median(server)]);
    }
    row
}

async fn put_keys(cluster: &Cluster, keys: usize) -> Result<f64, Error> {
    let put = |number: usize| {
        let (prefix, key) = (number / KEYS_PER_PREFIX, number % KEYS_PER_PREFIX);
        TxnOp::put(format!("/tenants/{prefix:04}/{key:04}"), "value", None)
    };
    fill::put_small(&cluster.client().await?, keys, put).await?;
    // Waits until all members have applied all keys, so that this work doesn't affect the next measurements.
    cluster.common_revision().await?;
    Ok(keys as f64)
}

async fn paint(cluster: &Cluster, page: &str) -> Result<f64, Error> {
    Console::start(cluster).await?.paint(&[page]).await
}

/// Returns the console's RSS in MiB after it has served both Keys pages.
async fn memory(cluster: &Cluster) -> Result<f64, Error> {
    let console = Console::start(cluster).await?;
    console.paint(&[ROOT_PAGE, PREFIXES_PAGE]).await?;
    Ok(ResourceUsage::from_pid(console.process.pid())?.rss_bytes as f64 / MIB)
}

/// Returns the CPU time in microseconds that all members need per second for one watch of all keys.
async fn watches(cluster: &mut Cluster, puts: u32) -> Result<f64, Error> {
    let before = cpu_under_load(cluster, puts).await?;
    let watches: Vec<Process> =
        (0..INSTANCES).map(|_| etcdctl(cluster, &["watch", "--prefix", ""])).collect::<Result<_, _>>()?;
    sleep(SETTLE_TIME).await;
    let with = cpu_under_load(cluster, puts).await?;
    drop(watches);
    Ok((with - before) / INSTANCES as f64)
}

/// Returns the members' CPU time, in microseconds per second, for one console with a visible or hidden Overview page.
async fn consoles(cluster: &mut Cluster, is_visible: bool) -> Result<f64, Error> {
    let before_ms = figures::idle_cpu(cluster).await?;
    let mut consoles = Vec::new();
    for _ in 0..INSTANCES {
        let console = Console::start(cluster).await?;
        console.visit(is_visible).await?;
        consoles.push(console);
    }
    let with_ms = figures::idle_cpu(cluster).await?;
    drop(consoles);
    Ok(1000.0 * (with_ms - before_ms) / INSTANCES as f64)
}

/// Returns the CPU time in microseconds that all members use per second while a client puts.
async fn cpu_under_load(cluster: &mut Cluster, puts: u32) -> Result<f64, Error> {
    let client = cluster.client().await?;
    let before = figures::costs(cluster)?;
    let (_, calls) = at_fixed_rate(puts, sleep(LOAD_DURATION), |_| {
        let mut client = client.clone();
        async move { client.put("/written", "value", None).await.map(drop).map_err(Error::client("a put")) }
    })
    .await;
    let used = figures::costs(cluster)?.cpu_seconds - before.cpu_seconds;
    Ok(1e6 * used / calls.complete()?.seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_cost_is_ratio_of_medians() {
        let row = |etcd, quorate| Row {
            samples: vec![(ETCD.into(), etcd), (QUORATE.into(), quorate)],
            ..Row::new(lower("", ""))
        };
        let relative_cost = relative_cost(&row(vec![1.0, 9.0, 2.0], vec![3.0]), &row(vec![4.0], vec![2.0]));
        assert_eq!([ETCD, QUORATE].map(|server| relative_cost.median(server)), [0.5, 1.5]);
    }
}
