//! Measures a million keys on three etcd members and three Quorate members: memory, disk, and the calls whose cost
//! could grow with the store.
//!
//! Both clusters run at the same time. Each measurement is taken from one cluster and then from the other, and the
//! order alternates.

use std::time::Instant;

use clap::Args;
use etcd_client::GetOptions;
use quorate_e2e::Error;
use quorate_e2e::binaries::tool;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::{self, QUOTA, STEP_TIMEOUT, ensure_eq, get};
use crate::driver::pair::ClusterPair;
use crate::report::markdown::thousands;
use crate::report::table::{Table, lower};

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
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut pair = ClusterPair::start(3, QUOTA, arguments.rounds).await?;
    let keys = arguments.keys;
    let rows = vec![
        pair.once(lower("loading the keys", "s"), async |cluster| fill(cluster, keys).await).await?,
        pair.once(lower("memory of the largest member, after loading", "MiB"), async |cluster| {
            figures::resident_mib(cluster)
        })
        .await?,
        pair.once(lower("data directory of a member", "MiB"), async |cluster| figures::data_dir_mib(cluster)).await?,
        pair.rounds(
            lower("counting all keys", "ms"),
            async |cluster| Ok(1000.0 * figures::count(cluster, keys).await?),
        )
        .await?,
        pair.rounds(lower("a page of 500 keys", "ms"), async |cluster| Ok(1000.0 * page(cluster, keys).await?)).await?,
        pair.rounds(lower("all keys in one response", "s"), async |cluster| read_all(cluster, keys).await).await?,
        pair.once(lower("memory of the largest member, after that response", "MiB"), async |cluster| {
            figures::resident_mib(cluster)
        })
        .await?,
        pair.rounds(lower("snapshot save", "s"), async |cluster| figures::save_snapshot(cluster).await).await?,
        pair.rounds(lower("restart of all three to healthy", "s"), async |cluster| figures::restart(cluster).await)
            .await?,
    ];
    let caption = format!("Three members, {} keys of 64 bytes with values of 256 bytes.", thousands(keys));
    Ok(vec![Table { rows, ..Table::new(caption) }])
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
    cluster.common_revision().await?;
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
