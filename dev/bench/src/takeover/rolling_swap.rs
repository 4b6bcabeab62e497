//! Measures write downtime while the members of a cluster change between etcd and Quorate, one at a time.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::Client;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;

use crate::report::publish::publish;
use crate::report::statistics::{median, percentile};

/// Interval between puts. They go to the members in turn, and don't wait for each other.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// Pause after each restart, in which the members reconnect.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Restarts three etcd members one by one, swaps them for Quorate and back, and prints how long no write succeeded.
#[derive(Args)]
pub struct Arguments {
    /// Number of clusters to measure.
    #[arg(long, default_value_t = 10, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

pub async fn measure(Arguments { rounds, output }: &Arguments) -> Result<(), Error> {
    let [mut restart, mut swap, mut back, mut finalize] = [const { Vec::new() }; 4];
    for _ in 0..*rounds {
        let mut cluster = Cluster::builder(Flavour::Upstream, 3).start().await?;
        let clients = try_join_all(cluster.members().iter().map(Member::client)).await?;
        restart.push(longest_gap_ms(&clients, roll(&mut cluster, Flavour::Upstream)).await?);
        swap.push(longest_gap_ms(&clients, roll(&mut cluster, Flavour::Quorate)).await?);
        back.push(longest_gap_ms(&clients, roll(&mut cluster, Flavour::Upstream)).await?);
        roll(&mut cluster, Flavour::Quorate).await?;
        let etcdctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints())?;
        let command = async {
            etcdctl.run(&["takeover", "finalize"]).await?.success()?;
            tokio::time::sleep(SETTLE_TIME).await;
            Ok(())
        };
        finalize.push(longest_gap_ms(&clients, command).await?);
    }
    let mut table = String::from("| step | longest time without a write, p50 ms | most ms |\n|---|---:|---:|\n");
    for (step, millis) in
        [("etcd restarts", restart), ("etcd to Quorate", swap), ("Quorate to etcd", back), ("finalize", finalize)]
    {
        let most = percentile(&millis, 100);
        let _ = writeln!(table, "| {step} | {:.0} | {most:.0} |", median(millis));
    }
    publish(&table, output.as_deref())
}

/// Stops each member with SIGTERM, the leader first, and starts it as `flavour`.
async fn roll(cluster: &mut Cluster, flavour: Flavour) -> Result<(), Error> {
    let leader = cluster.leader().await?;
    for at in (0..3).cycle().skip(leader).take(3) {
        let member = cluster.member(at);
        member.terminate().await?;
        if (member.flavour(), flavour) == (Flavour::Quorate, Flavour::Upstream) {
            let data_dir = format!("--data-dir={}", member.data_dir().display());
            Ctl::etcdutl(Flavour::Quorate)?.run(&["takeover", "revert", "--to=3.7", &data_dir]).await?.success()?;
        }
        member.set_flavour(flavour);
        cluster.launch(at)?;
        cluster.member(at).ready().await?;
        tokio::time::sleep(SETTLE_TIME).await;
    }
    Ok(())
}

/// Returns the longest time between two successful puts, until the first one after `step`.
async fn longest_gap_ms(clients: &[Client], step: impl Future<Output = Result<(), Error>>) -> Result<f64, Error> {
    let (mut step, mut is_done) = (std::pin::pin!(step), false);
    let (mut puts, mut clients) = (FuturesUnordered::new(), clients.iter().cloned().cycle());
    let put = |mut client: Client| async move { client.put("key", "value", None).await.is_ok() };
    let mut pace = tokio::time::interval(REQUEST_INTERVAL);
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        tokio::select! {
            result = &mut step, if !is_done => {
                result?;
                is_done = true;
            }
            _ = pace.tick() => puts.extend(clients.next().map(put)),
            Some(is_written) = puts.next() => if is_written {
                longest = longest.max(last.elapsed());
                last = Instant::now();
                if is_done {
                    return Ok(longest.as_secs_f64() * 1000.0);
                }
            },
        }
    }
}
