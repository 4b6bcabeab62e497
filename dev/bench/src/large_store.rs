//! Measures a million keys on three etcd members and three Quorate members: memory, disk, and the calls whose cost
//! could grow with the store.
//!
//! Both clusters run at the same time. Each measurement is taken from one cluster and then from the other, and the
//! order alternates.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use etcd_client::GetOptions;
use quorate_e2e::Error;
use quorate_e2e::binaries::tool;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::{self, QUOTA, STEP_TIMEOUT, ensure_eq, get};
use crate::driver::pair::ClusterPair;
use crate::report::publish::publish;
use crate::report::rows::table;

/// Number of keys on a page, as kube-apiserver requests them.
const PAGE: i64 = 500;

/// Fills three etcd members and three Quorate members with keys, and prints durations, memory and disk use.
#[derive(Args)]
pub struct Arguments {
    /// Number of keys. Each has 64 bytes and a value of 256 bytes.
    #[arg(long, default_value_t = 1_000_000, value_parser = crate::amount::count::<u64>)]
    keys: u64,
    /// Number of times that each call is measured. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let mut pair = ClusterPair::start(3, QUOTA, arguments.rounds).await?;
    let keys = arguments.keys;
    let rows = [
        pair.once("filling it", "s", async |cluster| fill(cluster, keys).await).await?,
        pair.once("memory of the largest member, filled", "MiB", async |cluster| figures::resident_mib(cluster))
            .await?,
        pair.once("data directory of a member", "MiB", async |cluster| figures::data_dir_mib(cluster)).await?,
        pair.rounds("counting all keys", "ms", async |cluster| Ok(1000.0 * figures::count(cluster, keys).await?))
            .await?,
        pair.rounds("a page of 500 keys", "ms", async |cluster| Ok(1000.0 * page(cluster, keys).await?)).await?,
        pair.rounds("all keys in one reply", "s", async |cluster| read_all(cluster, keys).await).await?,
        pair.once("memory of the largest member, after that", "MiB", async |cluster| figures::resident_mib(cluster))
            .await?,
        pair.rounds("snapshot save", "s", async |cluster| figures::save_snapshot(cluster).await).await?,
        pair.rounds("restart of all three to healthy", "s", async |cluster| figures::restart(cluster).await).await?,
    ];
    let rounds = arguments.rounds;
    let table = format!(
        "Three members on one machine, {keys} keys of 64 bytes with values of 256 bytes; medians of {rounds}.\n\n{}",
        table(&rows)
    );
    publish(&table, arguments.output.as_deref())
}

async fn fill(cluster: &mut Cluster, keys: u64) -> Result<f64, Error> {
    let start = Instant::now();
    let arguments = [
        &format!("--endpoints={}", cluster.endpoints().join(",")),
        "--target-leader",
        "--conns=100",
        "--clients=1000",
        "put",
        "--key-size=64",
        "--val-size=256",
        "--sequential-keys",
        &format!("--key-space-size={keys}"),
        &format!("--total={keys}"),
    ];
    Ctl::new(tool("benchmark")?).timeout(STEP_TIMEOUT).run(&arguments).await?.success()?;
    let elapsed = start.elapsed().as_secs_f64();
    // Waits until all members have applied all keys, so that this work doesn't affect the next measurements.
    cluster.hashes().await?;
    Ok(elapsed)
}

async fn page(cluster: &mut Cluster, keys: u64) -> Result<f64, Error> {
    let options = GetOptions::new().with_all_keys().with_limit(PAGE);
    let (seconds, counted, returned) = get(cluster, options).await?;
    ensure_eq(counted, keys, "count beside a page")?;
    ensure_eq(returned, keys.min(PAGE.unsigned_abs()), "keys of a page")?;
    Ok(seconds)
}

async fn read_all(cluster: &mut Cluster, keys: u64) -> Result<f64, Error> {
    let (seconds, _, returned) = get(cluster, GetOptions::new().with_all_keys()).await?;
    ensure_eq(returned, keys, "keys of one reply")?;
    Ok(seconds)
}
