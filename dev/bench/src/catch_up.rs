//! Measures how long a new member takes to catch up while the cluster serves writes, and how much this slows the
//! writes.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::{Client, MemberAddOptions};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};

use crate::driver::figures::{QUOTA, STEP_TIMEOUT};
use crate::driver::open_loop::at_fixed_rate;
use crate::report::publish::publish;
use crate::report::statistics::{median, percentile};

/// Duration of the unmeasured warm-up, during which the disk flushes the previous round's writes.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// Duration of the writes that are measured before the new member starts.
const BASELINE_DURATION: Duration = Duration::from_secs(10);
const CONNECTIONS: usize = 8;
const KEYS: usize = 1000;

/// Adds a learner to etcd and Quorate under load, alternately, and prints how long it takes to catch up.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values that the new member must receive.
    #[arg(long, default_value_t = 2048, value_parser = crate::amount::count::<usize>)]
    mib: usize,
    /// Puts of 256 bytes per second during the measurement.
    #[arg(long, default_value_t = 2000, value_parser = crate::amount::count::<u32>)]
    rate: u32,
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

/// Measurements of one server, with one value per round.
#[derive(Default)]
pub struct Samples {
    pub seconds: Vec<f64>,
    pub before_ms: Vec<f64>,
    pub during_ms: Vec<f64>,
    pub rate: Vec<f64>,
    pub growth_mib: Vec<f64>,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let mut clusters = Vec::new();
    for flavour in [Flavour::Upstream, Flavour::Quorate] {
        let cluster = Cluster::builder(flavour, 3).flag(QUOTA).start().await?;
        crate::driver::fill::fill(&cluster.client().await?, arguments.mib).await?;
        eprintln!("{flavour}: filled");
        clusters.push((flavour, cluster, Samples::default()));
    }
    for round in 0..arguments.rounds {
        let mut order = [0, 1];
        order.rotate_left(round % 2);
        for at in order {
            let (flavour, cluster, samples) = &mut clusters[at];
            add_learner(*flavour, cluster, &format!("new{round}"), QUOTA, arguments.rate, samples).await?;
        }
    }
    let mut table = format!(
        "A learner joins three members with {} MiB of values of 4 KiB under {} puts/s; medians of {}.\n\n\
         | server | caught up s | put p99 before ms | put p99 meanwhile ms | puts/s meanwhile | leader's memory grew by MiB |\n\
         |---|---:|---:|---:|---:|---:|\n",
        arguments.mib, arguments.rate, arguments.rounds
    );
    for (flavour, _, samples) in clusters {
        let Samples { seconds, before_ms, during_ms, rate, growth_mib } = samples;
        let _ = writeln!(
            table,
            "| {flavour} | {:.2} | {:.1} | {:.1} | {:.0} | {:.0} |",
            median(seconds),
            median(before_ms),
            median(during_ms),
            median(rate),
            median(growth_mib)
        );
    }
    publish(&table, arguments.output.as_deref())
}

/// Measures one catch-up, then removes the learner and its data.
pub async fn add_learner(
    flavour: Flavour,
    cluster: &mut Cluster,
    name: &str,
    quota_flag: &str,
    rate: u32,
    samples: &mut Samples,
) -> Result<(), Error> {
    let leader = cluster.leader().await?;
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(cluster.members()[leader].client().await?);
    }
    let mut client = clients[0].clone();
    let rss = async |cluster: &mut Cluster| {
        Ok::<u64, Error>(ResourceUsage::from_pid(cluster.member(leader).running()?.pid())?.rss_bytes)
    };

    rustix::fs::sync();
    let write = |number: usize| put(clients[number % clients.len()].clone(), number);
    at_fixed_rate(rate, tokio::time::sleep(SETTLE_TIME), write).await;
    let ((), before) = at_fixed_rate(rate, tokio::time::sleep(BASELINE_DURATION), write).await;
    let rss_before = rss(cluster).await?;

    let mut member = Member::prepare(flavour, name, cluster.dir())?;
    member.flag("--initial-cluster-state=existing");
    member.flag(quota_flag);
    let add = MemberAddOptions::new().with_is_learner();
    let added = client.member_add([member.peer_url()], Some(add)).await.map_err(Error::client("member add"))?;
    let list = format!("{},{}", cluster.initial_cluster(), member.initial_entry());
    let started = Instant::now();
    member.start(&list)?;
    let mut rss_peak = rss_before;
    let caught_up = async {
        wait::until("the new member to catch up", STEP_TIMEOUT, async || {
            member.running()?.check_running()?;
            rss_peak = rss_peak.max(rss(cluster).await?);
            let wanted = revision(&mut client).await? - i64::from(rate) / 4;
            let found = match member.client().await {
                Ok(mut client) => revision(&mut client).await,
                Err(error) => Err(error),
            };
            Ok(match found {
                Ok(found) if found >= wanted => Check::Ready(()),
                Ok(found) => Check::Pending(format!("revision {found}, not {wanted}")),
                Err(error) => Check::Pending(error.to_string()),
            })
        })
        .await?;
        Ok::<f64, Error>(started.elapsed().as_secs_f64())
    };
    let (seconds, meanwhile) = at_fixed_rate(rate, caught_up, write).await;
    let seconds = seconds?;
    let (before_ms, during_ms) = (percentile(&before.millis, 99), percentile(&meanwhile.millis, 99));
    let growth_mib = (rss_peak - rss_before) as f64 / f64::from(1 << 20);
    eprintln!("{flavour}: {seconds:.1} s, p99 {before_ms:.1} -> {during_ms:.1} ms, memory {growth_mib:+.0} MiB");
    samples.seconds.push(seconds);
    samples.before_ms.push(before_ms);
    samples.during_ms.push(during_ms);
    samples.rate.push(meanwhile.per_second());
    samples.growth_mib.push(growth_mib);
    let id = added.member().map(|member| member.id()).unwrap_or_default();
    client.member_remove(id).await.map_err(Error::client("member remove"))?;
    member.kill()?;
    std::fs::remove_dir_all(member.data_dir()).map_err(Error::io("removing the learner's data directory"))
}

async fn revision(client: &mut Client) -> Result<i64, Error> {
    let status = client.status().await.map_err(Error::client("status"))?;
    Ok(status.header().map_or(0, |header| header.revision()))
}

pub async fn put(mut client: Client, number: usize) -> Result<(), Error> {
    let put = client.put(format!("load/{}", number % KEYS), vec![b'x'; 256], None).await;
    put.map(drop).map_err(Error::client("a put"))
}
