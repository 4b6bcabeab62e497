//! Measures the import of a killed etcd's data directory, and its conversion back.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};

use crate::driver::figures::MIB;
use crate::report::table::{Metric, RESULT, Table, lower};

const STEP_TIMEOUT: Duration = Duration::from_secs(900);
const DURATION: Metric = lower("duration", "s");

/// Starts etcd and Quorate on the data directory of a killed etcd, and converts it back.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values in the data directory.
    #[arg(long, default_value_t = 2048, value_parser = crate::amount::count::<usize>)]
    mib: usize,
}

pub async fn measure(Arguments { mib }: &Arguments) -> Result<Vec<Table>, Error> {
    let mut cluster = Cluster::builder(Flavour::Upstream, 1).flag("--quota-backend-bytes=-1").start().await?;
    crate::driver::fill::fill(&cluster.client().await?, *mib).await?;
    let restart = restart_as(&mut cluster, Flavour::Upstream).await?;
    let import = restart_as(&mut cluster, Flavour::Quorate).await?;
    cluster.kill_all()?;
    let (data_dir, started) = (format!("--data-dir={}", cluster.member(0).data_dir().display()), Instant::now());
    let etcdutl = Ctl::etcdutl(Flavour::Quorate)?.timeout(STEP_TIMEOUT);
    etcdutl.run(&["takeover", "revert", "--to=3.7", &data_dir]).await?.success()?;
    let revert = started.elapsed().as_secs_f64();
    let back = restart_as(&mut cluster, Flavour::Upstream).await?;
    let mut table =
        Table::new(format!("One member with {mib} MiB of 4 KiB values. etcd's memory includes its mapped database."));
    table.record("etcd restarts", RESULT, restart);
    table.record("Quorate imports and starts", RESULT, import);
    table.record("`etcdutl takeover revert`", RESULT, [(DURATION, revert)]);
    table.record("etcd starts on the result", RESULT, back);
    Ok(vec![table])
}

/// Kills the member and starts it again. Returns the time until it is healthy, and its peak memory.
async fn restart_as(cluster: &mut Cluster, flavour: Flavour) -> Result<[(Metric<'static>, f64); 2], Error> {
    cluster.kill_all()?;
    cluster.member(0).set_flavour(flavour);
    let started = Instant::now();
    cluster.launch(0)?;
    let member = cluster.member(0);
    wait::until("a healthy member", STEP_TIMEOUT, async || {
        member.running()?.check_running()?;
        Ok(Check::from_result(member.ready().await))
    })
    .await?;
    let usage = ResourceUsage::from_pid(member.running()?.pid())?;
    Ok([(DURATION, started.elapsed().as_secs_f64()), (lower("peak memory", "MiB"), usage.peak_rss_bytes as f64 / MIB)])
}
