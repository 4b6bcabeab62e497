//! Measures how long a new member takes to catch up while the cluster serves writes, and how much this slows the
//! writes.

use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::{Client, MemberAddOptions};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};

use crate::driver::figures::{MIB, QUOTA, STEP_TIMEOUT};
use crate::driver::open_loop::at_fixed_rate;
use crate::report::statistics::percentile;
use crate::report::table::{FLAVOURS, Metric, Table, column, higher, lower};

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
}

/// The figures of one catch-up.
#[derive(Clone, Copy)]
pub struct Sample {
    seconds: f64,
    pub before_ms: f64,
    pub during_ms: f64,
    rate: f64,
    growth_mib: f64,
}

impl Sample {
    pub fn figures(self) -> [(Metric<'static>, f64); 5] {
        let Sample { seconds, before_ms, during_ms, rate, growth_mib } = self;
        [
            (lower("duration", "s"), seconds),
            (lower("put p99 before", "ms"), before_ms),
            (lower("put p99 meanwhile", "ms"), during_ms),
            (higher("completed puts meanwhile", "/s"), rate),
            (lower("growth of the leader's memory", "MiB"), growth_mib),
        ]
    }
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut clusters = Vec::new();
    for flavour in FLAVOURS {
        let cluster = Cluster::builder(flavour, 3).flag(QUOTA).start().await?;
        crate::driver::fill::fill(&cluster.client().await?, arguments.mib).await?;
        eprintln!("{flavour}: filled");
        clusters.push((flavour, cluster));
    }
    let Arguments { mib, rate, rounds } = *arguments;
    let mut table =
        Table::new(format!("A learner joins three members that hold {mib} MiB of 4 KiB values, under {rate} puts/s."));
    for round in 0..rounds {
        for (flavour, cluster) in &mut clusters {
            let sample = add_learner(*flavour, cluster, &format!("new{round}"), QUOTA, rate).await?;
            table.record("", column(*flavour), sample.figures());
        }
        clusters.reverse();
    }
    Ok(vec![table])
}

/// Measures one catch-up, then removes the learner and its data.
pub async fn add_learner(
    flavour: Flavour,
    cluster: &mut Cluster,
    name: &str,
    quota_flag: &str,
    rate: u32,
) -> Result<Sample, Error> {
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
    let growth_mib = (rss_peak - rss_before) as f64 / MIB;
    let id = added.member().map(|member| member.id()).unwrap_or_default();
    client.member_remove(id).await.map_err(Error::client("member remove"))?;
    member.kill()?;
    std::fs::remove_dir_all(member.data_dir()).map_err(Error::io("removing the learner's data directory"))?;
    Ok(Sample { seconds, before_ms, during_ms, rate: meanwhile.per_second(), growth_mib })
}

async fn revision(client: &mut Client) -> Result<i64, Error> {
    let status = client.status().await.map_err(Error::client("status"))?;
    Ok(status.header().map_or(0, |header| header.revision()))
}

pub async fn put(mut client: Client, number: usize) -> Result<(), Error> {
    let put = client.put(format!("load/{}", number % KEYS), vec![b'x'; 256], None).await;
    put.map(drop).map_err(Error::client("a put"))
}
