//! Runs a simulated Kubernetes workload against new etcd and Quorate clusters.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::kubernetes::ApiServer;

use super::load::Load;
use super::objects::PODS_PER_NODE;
use crate::driver::figures::{QUOTA, costs};
use crate::report::publish::publish;
use crate::report::rows::{FLAVOURS, Row, table};
use crate::report::statistics::{median, percentile};

/// Delay after creating the objects, so that the members and the API server can finish background work.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// Duration of the steady load.
const LOAD_DURATION: Duration = Duration::from_secs(60);
/// Number of times that the API server is restarted. Each run returns the median.
const RESTARTS: usize = 3;

const FIGURES: [(&str, &str); 8] = [
    ("creating all objects", "/s"),
    ("p99 of these writes", "ms"),
    ("writes of the running cluster", "/s"),
    ("p99 of those writes", "ms"),
    ("a list of 500 pods meanwhile", "ms"),
    ("CPU time of all members meanwhile", "ms/s"),
    ("memory of all members", "MiB"),
    ("a restarted API server is ready", "s"),
];

/// Stores the objects of a Kubernetes cluster in etcd and Quorate, and prints rates, latency and cost.
#[derive(Args)]
pub struct Arguments {
    /// Number of nodes, with 30 pods each. A cluster a tenth of that size is measured too.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1000..))]
    nodes: u32,
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 1, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Also writes the tables to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let version = Ctl::new(tool("kube-apiserver")?).run(&["--version"]).await?.success()?;
    let mut text = format!(
        "Three members store the objects of one kube-apiserver ({}); medians of {}. First, 64 clients create all \
         objects. Then the cluster runs for a minute: every node renews its Lease every 10 s, for every ten renewals \
         there is a write of a pod, an EndpointSlice or an event, and controllers list and watch. At the end the API \
         server is killed and started again. API server, clients and members share the machine.\n",
        version.trim(),
        arguments.rounds
    );
    for nodes in [arguments.nodes as usize / 10, arguments.nodes as usize] {
        let mut rows = FIGURES.map(|(what, unit)| Row::new(what, unit));
        for round in 0..arguments.rounds {
            let mut order = FLAVOURS;
            order.rotate_left(round % 2);
            for flavour in order {
                let figures = run(flavour, nodes).await?;
                eprintln!("{nodes} nodes, round {}, {flavour}: {figures:.1?}", round + 1);
                rows.iter_mut().zip(figures).for_each(|(row, figure)| row.push(flavour, figure));
            }
        }
        text += &format!("\n{nodes} nodes and {} pods:\n\n{}", nodes * PODS_PER_NODE, table(&rows));
    }
    publish(&text, arguments.output.as_deref())
}

/// Returns the values of [`FIGURES`].
async fn run(flavour: Flavour, nodes: usize) -> Result<[f64; FIGURES.len()], Error> {
    let mut cluster = Cluster::builder(flavour, 3).flag(QUOTA).start().await?;
    let (endpoints, dir) = (cluster.endpoints(), cluster.dir().to_owned());
    let start = || ApiServer::start(&endpoints, &dir, "kube-apiserver", &[]);

    let api = start().await?;
    let load = Load::new(&api, nodes);
    let created = load.create().await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let before = costs(&mut cluster)?;
    let (writes, lists) = load.run(LOAD_DURATION).await?;
    let after = costs(&mut cluster)?;
    drop(api);

    let mut ready = Vec::new();
    for _ in 0..RESTARTS {
        let started = Instant::now();
        let api = start().await?;
        ready.push(started.elapsed().as_secs_f64());
        drop(api);
    }
    Ok([
        created.per_second(),
        percentile(&created.millis, 99),
        writes.per_second(),
        percentile(&writes.millis, 99),
        median(lists),
        1000.0 * (after.cpu_seconds - before.cpu_seconds) / writes.seconds,
        after.rss_bytes as f64 / f64::from(1 << 20),
        median(ready),
    ])
}
