//! Runs a simulated Kubernetes workload against new etcd and Quorate clusters.

use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::{Client, CompactionOptions};
use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::kubernetes::ApiServer;
use quorate_e2e::member::Member;
use quorate_e2e::tls_cluster::TlsCluster;
use tokio::time::sleep;

use super::load::{Load, Steady};
use super::objects::PODS_PER_NODE;
use crate::driver::figures::{MIB, QUOTA, STEP_TIMEOUT, costs};
use crate::driver::servers::prepare_tls;
use crate::report::markdown::thousands;
use crate::report::statistics::percentile;
use crate::report::table::{FLAVOURS, Table, column, higher, lower};

const MEMBERS: usize = 3;
/// With fewer nodes, the steady load would have hardly any writes.
const MIN_NODES: u32 = 100;
/// Delay after creating the objects, so that the members and the API server can finish background work.
const SETTLE_TIME: Duration = Duration::from_secs(10);
const RESTARTS: usize = 3;

/// Stores the objects of a Kubernetes cluster in etcd and Quorate, and prints rates, latency and cost.
#[derive(Args)]
pub struct Arguments {
    /// Number of nodes, with 30 pods each. From 1,000 on, a cluster a tenth of that size is measured too.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(i64::from(MIN_NODES)..))]
    nodes: u32,
    /// Skips the cluster a tenth of the size.
    #[arg(long)]
    only_largest: bool,
    /// Duration of the steady load, which has one compaction. The default is kube-apiserver's compaction interval.
    #[arg(long, default_value_t = 300, value_parser = crate::amount::count::<u16>)]
    seconds: u16,
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 1, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let Arguments { nodes, only_largest, seconds, rounds } = *arguments;
    let version = Ctl::new(tool("kube-apiserver")?).run(&["--version"]).await?.success()?;
    let tenth = Some(nodes / 10).filter(|tenth| *tenth >= MIN_NODES && !only_largest);
    let mut tables = Vec::new();
    for nodes in tenth.into_iter().chain([nodes]) {
        let mut table = Table::new(format!(
            "{} nodes and {} pods, in three members with mTLS behind one kube-apiserver ({}). The steady state lasts \
             {seconds} s, and has one compaction. CPU time and memory are summed over the members. Runs of \
             each server: {rounds}.",
            thousands(nodes.into()),
            thousands(u64::from(nodes) * PODS_PER_NODE as u64),
            version.trim(),
        ));
        for round in 0..rounds {
            let mut order = FLAVOURS;
            order.rotate_left(round % 2);
            for flavour in order {
                run(flavour, nodes as usize, Duration::from_secs(seconds.into()), &mut table).await?;
            }
        }
        tables.push(table);
    }
    Ok(tables)
}

async fn run(flavour: Flavour, nodes: usize, duration: Duration, table: &mut Table) -> Result<(), Error> {
    let server = column(flavour);
    let mut tls = prepare_tls(flavour, MEMBERS, &[QUOTA])?;
    tls.start().await?;

    let api = start_api_server(&tls).await?;
    let load = Load::new(&api, nodes);
    let created = load.create().await?;
    let figures =
        [(higher("writes", "/s"), created.per_second()), (lower("write p99", "ms"), percentile(&created.millis, 99))];
    table.record("creating all objects", server, figures);

    sleep(SETTLE_TIME).await;
    let (before, started) = (costs(&mut tls.cluster)?, Instant::now());
    let (Steady { writes, failed_writes, list_millis }, compaction) =
        tokio::try_join!(load.run(duration), compact(&tls.cluster, duration))?;
    let after = costs(&mut tls.cluster)?;
    let figures = [
        (
            lower("CPU time", "ms/s"),
            1000.0 * (after.cpu_seconds - before.cpu_seconds) / started.elapsed().as_secs_f64(),
        ),
        (lower("memory", "MiB"), after.rss_bytes as f64 / MIB),
        (lower("anonymous memory", "MiB"), after.anonymous_bytes as f64 / MIB),
        (higher("writes", "/s"), writes.per_second()),
        (lower("failed writes", "%"), 100.0 * failed_writes as f64 / writes.millis.len() as f64),
        (lower("write p50", "ms"), percentile(&writes.millis, 50)),
        (lower("write p99", "ms"), percentile(&writes.millis, 99)),
        (lower("compaction", "s"), compaction.as_secs_f64()),
    ];
    table.record("steady state", server, figures);
    table.row("steady state", lower("list of 500 pods", "ms")).extend(server, list_millis);
    drop(api);

    for _ in 0..RESTARTS {
        let started = Instant::now();
        let _api = start_api_server(&tls).await?;
        table.record("API server restart", server, [(lower("time to ready", "s"), started.elapsed().as_secs_f64())]);
    }
    Ok(())
}

/// Starts an API server that spreads its requests over all members.
async fn start_api_server(TlsCluster { cluster, ca, client, .. }: &TlsCluster) -> Result<ApiServer, Error> {
    let urls: Vec<String> = cluster.members().iter().map(Member::client_url).collect();
    let flags = [
        &format!("--etcd-cafile={}", ca.certificate().display()),
        &format!("--etcd-certfile={}", client.cert.display()),
        &format!("--etcd-keyfile={}", client.key.display()),
        // Its timer starts with the process, so its compactions would hit each server in another phase.
        "--etcd-compaction-interval=0",
    ];
    ApiServer::start(&urls, cluster.dir(), "kube-apiserver", &flags).await
}

/// Compacts once, late in a steady load of this duration, and returns how long that takes.
async fn compact(cluster: &Cluster, duration: Duration) -> Result<Duration, Error> {
    let member = &cluster.members()[0];
    sleep(duration * 14 / 20).await;
    let revision = member.status().await?.header().map_or(0, |header| header.revision());
    // The API server's watches pass that revision meanwhile, so the compaction cancels none.
    sleep(duration / 20).await;
    let options = member.connect_options().with_timeout(STEP_TIMEOUT);
    let client = Client::connect([member.endpoint()], Some(options)).await;
    let (mut client, started) = (client.map_err(Error::client("connecting"))?, Instant::now());
    let physical = CompactionOptions::new().with_physical();
    client.compact(revision, Some(physical)).await.map_err(Error::client("a compaction"))?;
    Ok(started.elapsed())
}
