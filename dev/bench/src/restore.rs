//! Measures the time from a snapshot file to a member that serves its data: `etcdutl snapshot restore` and the member's
//! first start.

use std::path::Path;
use std::time::Instant;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::{self, QUOTA, STEP_TIMEOUT};
use crate::report::table::{FLAVOURS, Table, column, lower};

/// Restores an etcd snapshot with etcd's binaries and with Quorate's, alternately.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values in the snapshot.
    #[arg(long, default_value_t = 1024, value_parser = crate::amount::count::<usize>)]
    mib: usize,
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 5, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
    let snapshot = dir.path().join("snapshot.db");
    save(arguments.mib, &snapshot).await?;
    let mut table = Table::new(format!(
        "One member, {} MiB of 4 KiB values. Quorate restores with `--native-format`.",
        arguments.mib
    ));
    for round in 0..arguments.rounds {
        let mut order = FLAVOURS;
        order.rotate_left(round % 2);
        for flavour in order {
            let (restore, start) = restore(flavour, &snapshot, QUOTA).await?;
            let steps = [("`etcdutl snapshot restore`", restore), ("first start", start), ("total", restore + start)];
            table.record("", column(flavour), steps.map(|(what, seconds)| (lower(what, "s"), seconds)));
        }
    }
    Ok(vec![table])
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
