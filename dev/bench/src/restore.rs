//! Measures the time from a snapshot file to a member that serves its data: `etcdutl snapshot restore` and the member's
//! first start.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::{self, QUOTA, STEP_TIMEOUT};
use crate::report::publish::publish;
use crate::report::statistics::median;

/// Restores an etcd snapshot with etcd's binaries and with Quorate's, alternately.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values in the snapshot.
    #[arg(long, default_value_t = 1024, value_parser = crate::amount::count::<usize>)]
    mib: usize,
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 5, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

/// Seconds of each step, with one value per restore.
#[derive(Default)]
struct Samples {
    restore: Vec<f64>,
    start: Vec<f64>,
    both: Vec<f64>,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
    let snapshot = dir.path().join("snapshot.db");
    save(arguments.mib, &snapshot).await?;
    let mut samples = [Samples::default(), Samples::default()];
    for round in 0..arguments.rounds {
        let mut order = [Flavour::Upstream, Flavour::Quorate];
        order.rotate_left(round % 2);
        for flavour in order {
            let (restore, start) = restore(flavour, &snapshot, QUOTA).await?;
            eprintln!("round {round}, {flavour}: {restore:.2} s to restore, {start:.2} s to start");
            let samples = &mut samples[usize::from(flavour == Flavour::Quorate)];
            samples.restore.push(restore);
            samples.start.push(start);
            samples.both.push(restore + start);
        }
    }
    let mut table = format!(
        "One member and a snapshot with {} MiB of values of 4 KiB; medians of {}, in seconds. Quorate restores with \
         `--native-format`.\n\n\
         | server | `etcdutl snapshot restore` | first start | together |\n|---|---:|---:|---:|\n",
        arguments.mib, arguments.rounds
    );
    for (flavour, Samples { restore, start, both }) in ["upstream", "quorate"].iter().zip(samples) {
        let (restore, start, both) = (median(restore), median(start), median(both));
        let _ = writeln!(table, "| {flavour} | {restore:.2} | {start:.2} | {both:.2} |");
    }
    publish(&table, arguments.output.as_deref())
}

async fn save(mib: usize, snapshot: &Path) -> Result<(), Error> {
    let source = Cluster::builder(Flavour::Upstream, 1).flag(QUOTA).start().await?;
    crate::driver::fill::fill(&source.client().await?, mib).await?;
    figures::save_snapshot_to(&source, Flavour::Upstream, snapshot).await.map(drop)
}

/// Restores the snapshot and starts a member. Returns the seconds of the command, and the seconds until the member is
/// healthy.
pub async fn restore(flavour: Flavour, snapshot: &Path, quota_flag: &str) -> Result<(f64, f64), Error> {
    let mut cluster = Cluster::builder(flavour, 1).flag(quota_flag).prepare()?;
    let list = cluster.initial_cluster().to_owned();
    let member = cluster.member(0);
    let mut arguments = vec![
        "snapshot".to_owned(),
        "restore".to_owned(),
        snapshot.to_string_lossy().into_owned(),
        format!("--name={}", member.name()),
        format!("--data-dir={}", member.data_dir().display()),
        format!("--initial-cluster={list}"),
        format!("--initial-advertise-peer-urls={}", member.peer_url()),
    ];
    if flavour == Flavour::Quorate {
        arguments.push("--native-format".to_owned());
    }
    let started = Instant::now();
    Ctl::etcdutl(flavour)?.timeout(STEP_TIMEOUT).run(&arguments).await?.success()?;
    let restore = started.elapsed().as_secs_f64();
    Ok((restore, figures::start(&mut cluster).await?))
}
