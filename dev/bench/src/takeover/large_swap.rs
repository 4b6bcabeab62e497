//! Measures each step of a migration with a large database, after a rolling restart of etcd with the same data.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::MemberAddOptions;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour::{self, Quorate, Upstream};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::load::Load;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

use crate::driver::figures::MIB;
use crate::report::table::{COUNT, RESULT, Table, lower, neutral};

const STEP_TIMEOUT: Duration = Duration::from_secs(900);
const VOTERS: usize = 3;
const SHADOW: usize = VOTERS;
/// What an import or a revert leaves in `member/`.
const KEPT_COPIES: [&str; 4] = ["snap/db.before-import", "wal/before-import", "before-revert", "wal/before-revert"];

/// Restarts three large etcd members one by one. Then adds a shadow, swaps, goes back, swaps again and finalizes.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values. The temporary directory needs about ten times as much.
    #[arg(long, default_value_t = 4096, value_parser = crate::amount::count::<usize>)]
    mib: usize,
}

pub async fn measure(Arguments { mib }: &Arguments) -> Result<Vec<Table>, Error> {
    let mut cluster = Cluster::builder(Upstream, VOTERS + 1).flag("--quota-backend-bytes=-1").prepare()?;
    cluster.launch_first(VOTERS).await?;
    crate::driver::fill::fill(&cluster.members()[cluster.leader().await?].client().await?, *mib).await?;
    let urls: Vec<String> = cluster.members()[..VOTERS].iter().map(Member::client_url).collect();
    let mut load = Load::start(&urls, cluster.dir(), &[]).await?;
    load.take_requests();
    let table = Table::new(format!(
        "Three members with {mib} MiB of 4 KiB values, under etcd's Go client. A rolling step has a sample for each \
         member, whose duration is its downtime, from SIGTERM until it is healthy."
    ));
    let mut migration = Migration { load, cluster, table };
    migration.roll("etcd restarts", Upstream).await?;
    migration.shadow().await?;
    migration.roll("etcd to Quorate", Quorate).await?;
    migration.roll("Quorate to etcd", Upstream).await?;
    migration.roll("etcd to Quorate again", Quorate).await?;
    let (etcdctl, started) = (Ctl::etcdctl(Quorate, &urls)?.timeout(STEP_TIMEOUT), Instant::now());
    let timeout = format!("--command-timeout={}s", STEP_TIMEOUT.as_secs());
    etcdctl.run(&["takeover", "finalize", &timeout]).await?.success()?;
    migration.record("finalize", started.elapsed()).await?;
    Ok(vec![migration.table])
}

struct Migration {
    load: Load,
    cluster: Cluster,
    table: Table,
}

impl Migration {
    /// Stops each voter, the leader first, and starts it as `flavour`.
    async fn roll(&mut self, stage: &str, flavour: Flavour) -> Result<(), Error> {
        let first = self.cluster.leader().await?;
        for at in (0..VOTERS).cycle().skip(first).take(VOTERS) {
            let (member, started) = (self.cluster.member(at), Instant::now());
            let data_dir = member.data_dir();
            member.terminate().await?;
            if (member.flavour(), flavour) == (Quorate, Upstream) {
                let flag = format!("--data-dir={}", data_dir.display());
                let etcdutl = Ctl::etcdutl(Quorate)?.timeout(STEP_TIMEOUT);
                etcdutl.run(&["takeover", "revert", "--to=3.7", &flag]).await?.success()?;
            }
            self.launch(at, flavour).await?;
            let downtime = started.elapsed();
            KEPT_COPIES.iter().try_for_each(|copy| delete(&data_dir.join("member").join(copy)))?;
            self.record(stage, downtime).await?;
        }
        Ok(())
    }

    /// Adds a shadow member, and removes it when it has the data.
    async fn shadow(&mut self) -> Result<(), Error> {
        let mut client = self.cluster.members()[0].client().await?;
        let urls = [self.cluster.members()[SHADOW].peer_url()];
        // etcd refuses until all voters have been connected for five seconds.
        let added = wait::slowly_until("the addition of a learner", STEP_TIMEOUT, async || {
            Ok(Check::from_result(client.member_add(&urls, Some(MemberAddOptions::new().with_is_learner())).await))
        })
        .await?;
        let started = Instant::now();
        self.cluster.member(SHADOW).flag("--initial-cluster-state=existing");
        self.launch(SHADOW, Quorate).await?;
        let duration = started.elapsed();
        let id = added.member().map_or(0, etcd_client::Member::id);
        client.member_remove(id).await.map_err(Error::client("removing the shadow"))?;
        self.cluster.member(SHADOW).kill()?;
        delete(&self.cluster.member(SHADOW).data_dir())?;
        self.record("a shadow joins", duration).await
    }

    async fn launch(&mut self, at: usize, flavour: Flavour) -> Result<(), Error> {
        let listed = &self.cluster.members()[..VOTERS.max(at + 1)];
        let entries: Vec<String> = listed.iter().map(Member::initial_entry).collect();
        let member = self.cluster.member(at);
        member.set_flavour(flavour);
        member.start(&entries.join(","))?;
        wait::until("a healthy member", STEP_TIMEOUT, async || {
            member.running()?.check_running()?;
            Ok(Check::from_result(member.ready().await))
        })
        .await
    }

    /// Adds a sample with the requests since the previous one.
    async fn record(&mut self, step: &str, duration: Duration) -> Result<(), Error> {
        self.load.wait_for_progress().await?;
        let requests = self.load.take_requests();
        let failed = requests.iter().filter(|request| request.error.is_some()).count();
        let slowest_us = requests.iter().map(|request| request.returned_us.saturating_sub(request.sent_us)).max();
        let mut sizes_mib = Vec::new();
        for member in self.cluster.members()[..VOTERS].iter().filter(|member| member.flavour() == Upstream) {
            sizes_mib.push(member.status().await?.db_size() as f64 / MIB);
        }
        let figures = [
            (lower("duration", "s"), duration.as_secs_f64()),
            (neutral("requests", COUNT), requests.len() as f64),
            (lower("failed requests", COUNT), failed as f64),
            (lower("slowest request", "ms"), slowest_us.map_or(f64::NAN, |us| us as f64 / 1000.0)),
            (lower("largest database of etcd", "MiB"), sizes_mib.into_iter().fold(f64::NAN, f64::max)),
        ];
        self.table.record(step, RESULT, figures);
        Ok(())
    }
}

/// Deletes a file or a directory, if it exists.
fn delete(path: &Path) -> Result<(), Error> {
    if !path.exists() {
        return Ok(());
    }
    let deleted = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    deleted.map_err(Error::io(format!("deleting {}", path.display())))
}
