//! The steps of the benchmark.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::DeleteOptions;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;

use crate::driver::fill::{self, PAGE_VALUE_BYTES};
use crate::driver::open_loop::at_fixed_rate;
use crate::driver::{figures, space};
use crate::report::statistics::percentile;
use crate::report::table::{QUORATE, TIMES, Table, lower};
use crate::{catch_up, restore};

const NO_QUOTA: &str = "--quota-backend-bytes=-1";
/// Puts or reads per second while latency is measured.
const RATE: u32 = 500;
const READ_DURATION: Duration = Duration::from_secs(10);
/// Disk space per GiB of values: the store, and a learner's store or a snapshot file.
const DISK_FACTOR: f64 = 2.1;

/// Fills a Quorate member with many GiB, and measures start, catch-up, snapshot, compaction, restore, memory and latency.
#[derive(Args)]
pub struct Arguments {
    /// GiB of values in the store.
    #[arg(long, default_value_t = 32.0, value_parser = crate::amount::factor)]
    gib: f64,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let gib = arguments.gib;
    space::check(&format!("--gib {gib}"), gib * DISK_FACTOR)?;
    let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
    let keys = (gib * space::GIB / PAGE_VALUE_BYTES as f64).ceil() as usize;
    let mut table = Table::new(format!(
        "One member with {gib} GiB of incompressible values of {PAGE_VALUE_BYTES} bytes; one run. Latency is measured \
         at {RATE} requests/s. The first two starts have a cold page cache."
    ));
    let (duration, memory) = (lower("duration", "s"), lower("memory afterwards", "MiB"));

    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag(NO_QUOTA).start().await?;
    let (client, started) = (figures::connect_without_timeout(&cluster.member(0).endpoint()).await?, Instant::now());
    fill::put_large(&client, keys, PAGE_VALUE_BYTES).await?;
    drop(client);
    let loaded = [
        (duration, started.elapsed().as_secs_f64()),
        (lower("data directory", "GiB"), figures::data_dir_mib(&cluster)? / 1024.0),
        (memory, figures::resident_mib(&mut cluster)?),
    ];
    table.record("loading the keys", QUORATE, loaded);
    cluster.kill_all()?;
    table.record("start after `kill -9`", QUORATE, [(duration, cold_start(&mut cluster).await?)]);
    cluster.member(0).terminate().await?;
    let start = [(duration, cold_start(&mut cluster).await?), (memory, figures::resident_mib(&mut cluster)?)];
    table.record("start after SIGTERM", QUORATE, start);
    table.record("reads of random keys", QUORATE, [(lower("p99", "ms"), read_p99(&cluster, keys).await?)]);

    let learner = catch_up::add_learner(Flavour::Quorate, &mut cluster, "learner", NO_QUOTA, RATE).await?;
    let slowdown =
        |p99_ms: f64| (lower("put p99, compared with before the catch-up", TIMES), p99_ms / learner.before_ms);
    table.record("learner catch-up", QUORATE, learner.figures().into_iter().chain([slowdown(learner.during_ms)]));
    let bulk = |(seconds, p99_ms)| [(duration, seconds), (lower("put p99 meanwhile", "ms"), p99_ms), slowdown(p99_ms)];
    let snapshot = dir.path().join("snapshot.db");
    let saved = with_puts(&cluster, figures::save_snapshot_to(&cluster, Flavour::Quorate, &snapshot)).await?;
    table.record("`etcdctl snapshot save`", QUORATE, bulk(saved));
    table.record("first compaction, which removes a tenth", QUORATE, bulk(compact(&cluster, keys / 10).await?));
    let peak_mib = ResourceUsage::from_pid(cluster.member(0).running()?.pid())?.peak_rss_bytes as f64 / figures::MIB;
    table.record("all steps since the start", QUORATE, [(lower("peak memory", "MiB"), peak_mib)]);
    drop(cluster);

    let (restore, start) = restore::restore(Flavour::Quorate, &snapshot, NO_QUOTA).await?;
    table.record("`etcdutl snapshot restore --native-format`", QUORATE, [(duration, restore)]);
    table.record("start after the restore", QUORATE, [(duration, start)]);
    Ok(vec![table])
}

/// Starts the member with none of its files in the page cache.
async fn cold_start(cluster: &mut Cluster) -> Result<f64, Error> {
    let dir = cluster.member(0).data_dir();
    evict(&dir).map_err(Error::io(format!("evicting {} from the page cache", dir.display())))?;
    figures::start(cluster).await
}

fn evict(path: &Path) -> std::io::Result<()> {
    if path.is_dir() {
        return std::fs::read_dir(path)?.try_for_each(|entry| evict(&entry?.path()));
    }
    let file = std::fs::File::open(path)?;
    // Dirty pages would stay.
    file.sync_data()?;
    Ok(rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?)
}

/// Returns the result of `step`, and the p99 of puts during it.
async fn with_puts<T>(cluster: &Cluster, step: impl Future<Output = Result<T, Error>>) -> Result<(T, f64), Error> {
    let client = cluster.client().await?;
    let (result, puts) = at_fixed_rate(RATE, step, |number| catch_up::put(client.clone(), number)).await;
    Ok((result?, percentile(&puts.complete()?.millis, 99)))
}

/// Deletes the first `keys` keys. Returns the seconds that their compaction takes, and the p99 of puts during it.
async fn compact(cluster: &Cluster, keys: usize) -> Result<(f64, f64), Error> {
    let endpoint = cluster.members()[0].endpoint();
    let range = DeleteOptions::new().with_range(fill::key(keys));
    let deleted = figures::connect_without_timeout(&endpoint).await?.delete(fill::key(0), Some(range)).await;
    let revision = deleted.map_err(Error::client("deleting keys"))?.header().map_or(0, |header| header.revision());
    let started = Instant::now();
    let ((), p99) = with_puts(cluster, figures::compact(&endpoint, revision)).await?;
    Ok((started.elapsed().as_secs_f64(), p99))
}

async fn read_p99(cluster: &Cluster, keys: usize) -> Result<f64, Error> {
    let client = &cluster.client().await?;
    let read = |_| async move {
        let response = client.kv_client().get(fill::key(rand::random_range(0..keys)), None).await;
        figures::ensure_eq(response.map_err(Error::client("a read"))?.kvs().len() as u64, 1, "keys of a read")
    };
    let ((), reads) = at_fixed_rate(RATE, tokio::time::sleep(READ_DURATION), read).await;
    Ok(percentile(&reads.complete()?.millis, 99))
}
