//! The steps of the benchmark.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::DeleteOptions;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;

use crate::driver::open_loop::at_fixed_rate;
use crate::driver::{figures, fill};
use crate::report::publish::publish;
use crate::report::statistics::{median, percentile};
use crate::{catch_up, restore};

const NO_QUOTA: &str = "--quota-backend-bytes=-1";
/// With its key, such a value fills one page of a snapshot file. A value of 4 KiB would take two.
const VALUE_BYTES: usize = 4000;
const GIB: f64 = (1 << 30) as f64;
/// Puts or reads per second while latency is measured.
const RATE: u32 = 500;
const READ_DURATION: Duration = Duration::from_secs(10);
/// Disk space per GiB of values: the store, and a learner's store or a snapshot file.
const DISK_FACTOR: f64 = 2.1;
/// Disk space for WALs and running compactions.
const DISK_RESERVE_GIB: f64 = 6.0;

/// Fills a Quorate member with many GiB, and measures start, catch-up, snapshot, compaction, restore, memory and latency.
#[derive(Args)]
pub struct Arguments {
    /// GiB of values in the store.
    #[arg(long, default_value_t = 32.0, value_parser = crate::amount::factor)]
    gib: f64,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let gib = arguments.gib;
    let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
    check_space(gib, free_gib(dir.path())?)?;
    let keys = (gib * GIB / VALUE_BYTES as f64).ceil() as usize;
    let mut table = format!(
        "One member with {gib} GiB of values of {VALUE_BYTES} bytes; latency at {RATE} requests/s.\n\n\
         | what | unit | Quorate |\n|---|---|---:|\n"
    );
    let mut record = |what: &str, unit: &str, value: f64| {
        eprintln!("{what}: {value:.2} {unit}");
        table += &format!("| {what} | {unit} | {value:.2} |\n");
    };

    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag(NO_QUOTA).start().await?;
    let started = Instant::now();
    fill::put_large(&figures::connect_without_timeout(&cluster.member(0).endpoint()).await?, keys, VALUE_BYTES).await?;
    record("filling it", "s", started.elapsed().as_secs_f64());
    record("data directory", "MiB", figures::data_dir_mib(&cluster)?);
    record("memory, filled", "MiB", figures::resident_mib(&mut cluster)?);
    cluster.kill_all()?;
    record("start after `kill -9`", "s", figures::start(&mut cluster).await?);
    record("start after SIGTERM", "s", figures::restart(&mut cluster).await?);
    record("memory after the start", "MiB", figures::resident_mib(&mut cluster)?);
    record("read p99, random keys", "ms", read_p99(&cluster, keys).await?);

    let mut learner = catch_up::Samples::default();
    catch_up::add_learner(Flavour::Quorate, &mut cluster, "learner", NO_QUOTA, RATE, &mut learner).await?;
    record("put p99", "ms", median(learner.before_ms));
    record("learner catch-up", "s", median(learner.seconds));
    record("put p99 during catch-up", "ms", median(learner.during_ms));
    record("completed puts during catch-up", "1/s", median(learner.rate));

    let snapshot = dir.path().join("snapshot.db");
    let (seconds, p99) = with_puts(&cluster, figures::save_snapshot_to(&cluster, Flavour::Quorate, &snapshot)).await?;
    record("snapshot save", "s", seconds);
    record("put p99 during snapshot save", "ms", p99);
    let (seconds, p99) = compact(&cluster, keys / 10).await?;
    record("compaction of a tenth", "s", seconds);
    record("put p99 during compaction", "ms", p99);
    let usage = ResourceUsage::from_pid(cluster.member(0).running()?.pid())?;
    record("peak memory since the start", "MiB", usage.peak_rss_bytes as f64 / figures::MIB);
    drop(cluster);

    let (restore, start) = restore::restore(Flavour::Quorate, &snapshot, NO_QUOTA).await?;
    record("snapshot restore", "s", restore);
    record("start after the restore", "s", start);
    publish(&table, arguments.output.as_deref())
}

fn free_gib(dir: &Path) -> Result<f64, Error> {
    let what = format!("reading the free space of {}", dir.display());
    let disk = rustix::fs::statvfs(dir).map_err(|errno| Error::Io { what, source: errno.into() })?;
    Ok((disk.f_bavail * disk.f_frsize) as f64 / GIB)
}

fn check_space(gib: f64, free_gib: f64) -> Result<(), Error> {
    let needed = gib * DISK_FACTOR + DISK_RESERVE_GIB;
    if needed <= free_gib {
        return Ok(());
    }
    Err(Error::Unexpected {
        what: format!("--gib {gib} needs {needed:.1} GiB of disk space, but {free_gib:.1} GiB are free"),
        detail: "lower --gib, or set TMPDIR to a directory on a larger disk".into(),
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_must_hold_more_than_two_copies() {
        assert!(check_space(32.0, 64.0).is_err());
        assert!(check_space(32.0, 80.0).is_ok());
    }
}
