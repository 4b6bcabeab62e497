//! Measures the import of a killed etcd's data directory, and its conversion back.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};

use crate::report::publish::publish;

const STEP_TIMEOUT: Duration = Duration::from_secs(900);

/// Starts etcd and Quorate on the data directory of a killed etcd, and converts it back.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values in the data directory.
    #[arg(long, default_value_t = 2048, value_parser = crate::amount::count::<usize>)]
    mib: usize,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

pub async fn measure(Arguments { mib, output }: &Arguments) -> Result<(), Error> {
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
    let table = format!(
        "One member with {mib} MiB of values of 4 KiB.\n\n\
         | step | seconds | peak RSS MiB |\n|---|---:|---:|\n\
         | etcd restarts | {restart} |\n\
         | Quorate imports and starts | {import} |\n\
         | `etcdutl takeover revert` | {revert:.1} | |\n\
         | etcd starts on the result | {back} |\n"
    );
    publish(&table, output.as_deref())
}

/// Kills the member and starts it again. Returns two table cells: the seconds until it is healthy, and its peak memory.
async fn restart_as(cluster: &mut Cluster, flavour: Flavour) -> Result<String, Error> {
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
    Ok(format!("{:.1} | {}", started.elapsed().as_secs_f64(), usage.peak_rss_bytes >> 20))
}
