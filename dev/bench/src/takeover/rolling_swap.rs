//! Measures write downtime while the members of a cluster change between etcd and Quorate, one at a time.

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

use crate::report::table::{RESULT, Table, lower};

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
}

pub async fn measure(Arguments { rounds }: &Arguments) -> Result<Vec<Table>, Error> {
    let mut table = Table::new(
        "Three members get SIGTERM one after another, the leader first, and restart as etcd or as Quorate. A client \
         sends a put every 5 ms, to the members in turn. Each round records the longest time without a write.",
    );
    let mut record = |step: &str, millis: f64| table.record("", RESULT, [(lower(step, "ms"), millis)]);
    for _ in 0..*rounds {
        let mut cluster = Cluster::builder(Flavour::Upstream, 3).start().await?;
        let clients = try_join_all(cluster.members().iter().map(Member::client)).await?;
        record("etcd restarts", longest_gap_ms(&clients, roll(&mut cluster, Flavour::Upstream)).await?);
        record("etcd to Quorate", longest_gap_ms(&clients, roll(&mut cluster, Flavour::Quorate)).await?);
        record("Quorate to etcd", longest_gap_ms(&clients, roll(&mut cluster, Flavour::Upstream)).await?);
        roll(&mut cluster, Flavour::Quorate).await?;
        let etcdctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints())?;
        let command = async {
            etcdctl.run(&["takeover", "finalize"]).await?.success()?;
            tokio::time::sleep(SETTLE_TIME).await;
            Ok(())
        };
        record("finalize", longest_gap_ms(&clients, command).await?);
    }
    Ok(vec![table])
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
