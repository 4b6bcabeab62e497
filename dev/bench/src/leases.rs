//! Measures many leases on three etcd members and three Quorate members.

use std::time::Instant;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::tool;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::{self, QUOTA, STEP_TIMEOUT, ensure_eq};
use crate::driver::fill;
use crate::driver::pair::ClusterPair;
use crate::driver::workload::Summary;
use crate::report::markdown::thousands;
use crate::report::table::{Table, higher, lower};

/// Lease TTL, long enough to outlast the benchmark.
const TTL_SECONDS: i64 = 6 * 3600;
/// A run has a renewal per lease, within these bounds. With fewer, the load generator reports no percentiles.
const MIN_RENEWALS: u32 = 1000;
const MAX_RENEWALS: u32 = 100_000;

/// Grants leases in etcd and Quorate, and prints what they cost.
#[derive(Args)]
pub struct Arguments {
    /// Number of leases. Each has a key.
    #[arg(long, default_value_t = 200_000, value_parser = crate::amount::count::<u32>)]
    leases: u32,
    /// Number of times that calls and restarts are measured. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut pair = ClusterPair::start(3, QUOTA, arguments.rounds).await?;
    let leases = arguments.leases;
    let rows = vec![
        pair.once(lower("granting the leases and putting their keys", "s"), async |cluster| {
            grant(cluster, leases).await
        })
        .await?,
        pair.once(lower("memory of the largest member", "MiB"), async |cluster| figures::resident_mib(cluster)).await?,
        pair.once(lower("CPU time of all members at rest", "ms/s"), async |cluster| figures::idle_cpu(cluster).await)
            .await?,
        pair.rounds(lower("listing all leases", "ms"), async |cluster| list(cluster, leases).await).await?,
        pair.rounds(higher("renewals by 1,000 clients", "/s"), async |cluster| Ok(renew(cluster, leases).await?.0))
            .await?,
        pair.rounds(lower("CPU time of 1,000 renewals", "ms"), async |cluster| Ok(renew(cluster, leases).await?.1))
            .await?,
        pair.rounds(lower("restart of all three to healthy", "s"), async |cluster| figures::restart(cluster).await)
            .await?,
        pair.once(lower("revoking the leases", "s"), async |cluster| revoke(cluster, leases).await).await?,
    ];
    let caption = format!(
        "Three members, {} leases with one key each. Each renewal is a separate RPC, with 10 clients per connection.",
        thousands(leases.into())
    );
    Ok(vec![Table { rows, ..Table::new(caption) }])
}

async fn grant(cluster: &mut Cluster, leases: u32) -> Result<f64, Error> {
    let clients = to_leader(cluster).await?;
    let ids = 1..i64::from(leases) + 1;
    let start = Instant::now();
    fill::grant(&clients, ids.clone(), TTL_SECONDS).await?;
    fill::attach(&clients[0], ids).await?;
    let elapsed = start.elapsed().as_secs_f64();
    // Waits until all members have applied everything, so that this work doesn't affect the next measurements.
    cluster.common_revision().await?;
    Ok(elapsed)
}

async fn revoke(cluster: &mut Cluster, leases: u32) -> Result<f64, Error> {
    let clients = to_leader(cluster).await?;
    let start = Instant::now();
    fill::revoke(&clients, 1..i64::from(leases) + 1).await?;
    let elapsed = start.elapsed().as_secs_f64();
    // The keys must be gone too.
    figures::count(cluster, 0).await?;
    Ok(elapsed)
}

async fn to_leader(cluster: &Cluster) -> Result<Vec<etcd_client::Client>, Error> {
    let leader = cluster.leader().await?;
    fill::connections(&cluster.members()[leader].endpoint()).await
}

/// Lists all leases and returns the milliseconds that it took.
async fn list(cluster: &mut Cluster, leases: u32) -> Result<f64, Error> {
    let mut client = cluster.member(0).client().await?;
    client.status().await.map_err(Error::client("a call, to connect"))?;
    let start = Instant::now();
    let listed = client.leases().await.map_err(Error::client("listing leases"))?;
    let elapsed = 1000.0 * start.elapsed().as_secs_f64();
    ensure_eq(listed.leases().len() as u64, leases.into(), "listed leases")?;
    Ok(elapsed)
}

/// Renews leases with etcd's load generator. Returns the renewals per second, and the members' CPU time in
/// milliseconds for 1,000 renewals.
async fn renew(cluster: &mut Cluster, leases: u32) -> Result<(f64, f64), Error> {
    let renewals = leases.clamp(MIN_RENEWALS, MAX_RENEWALS);
    let arguments = [
        &format!("--endpoints={}", cluster.endpoints().join(",")),
        "--target-leader",
        "--conns=100",
        "--clients=1000",
        "lease-keepalive",
        &format!("--total={renewals}"),
    ];
    let before = figures::costs(cluster)?;
    let report = Ctl::new(tool("benchmark")?).timeout(STEP_TIMEOUT).run(&arguments).await?.success()?;
    let used = figures::costs(cluster)?.cpu_seconds - before.cpu_seconds;
    let what = "the report of the load generator".to_owned();
    let summary = Summary::parse(&report).ok_or(Error::Unexpected { what, detail: report })?;
    Ok((summary.requests_per_second, 1e6 * used / f64::from(renewals)))
}
