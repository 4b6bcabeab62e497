//! Measures write downtime during leader failover.
//!
//! An etcd cluster and a Quorate cluster run side by side and lose their leaders alternately. Clients of the other two
//! members try a put every few milliseconds. After SIGKILL, downtime is the time to the first successful put. For a
//! graceful shutdown, it is the longest gap between successful puts.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::Client;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;

use crate::driver::servers;
use crate::report::publish::publish;
use crate::report::statistics::{median, percentile};

/// Interval between puts.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// Time without a successful write after which a cluster counts as broken.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Kills and stops the leaders of etcd and Quorate, and prints how long no write succeeded.
#[derive(Args)]
pub struct Arguments {
    /// Number of leaders to kill, and of leaders to stop, for each cluster and timing.
    #[arg(long, default_value_t = 50, value_parser = crate::amount::count::<usize>)]
    kills: usize,
    /// Directory with the `etcd` of another Quorate build, to compare with.
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    Killed,
    Stopped,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let timings: [(&str, &[&str]); 2] = [
        ("heartbeat 100 ms, election 1000 ms (the defaults)", &[]),
        ("heartbeat 100 ms, election 500 ms", &["--heartbeat-interval=100", "--election-timeout=500"]),
    ];
    let mut table = String::from(
        "| leader | timing | server | first write p50 ms | p99 ms | most ms |\n|---|---|---|---:|---:|---:|\n",
    );
    for (timing, flags) in timings {
        let mut clusters = Vec::new();
        for (name, flavour, binary) in servers::list(arguments.baseline.as_deref())? {
            let builder = flags.iter().fold(Cluster::builder(flavour, 3), |builder, flag| builder.flag(*flag));
            let mut cluster = builder.prepare()?;
            (0..3).for_each(|at| cluster.member(at).set_binary(&binary));
            cluster.launch_all().await?;
            clusters.push((if name == servers::BASELINE { name.to_owned() } else { flavour.to_string() }, cluster));
        }
        for (shutdown, what) in [(Shutdown::Killed, "kill -9"), (Shutdown::Stopped, "SIGTERM")] {
            let mut samples = vec![Vec::new(); clusters.len()];
            for round in 0..arguments.kills {
                for turn in 0..clusters.len() {
                    let at = (round + turn) % clusters.len();
                    let millis = stop_leader(&mut clusters[at].1, shutdown).await?.as_secs_f64() * 1000.0;
                    samples[at].push(millis);
                }
            }
            for ((name, _), millis) in clusters.iter().zip(samples) {
                let (p99, max) = (percentile(&millis, 99), percentile(&millis, 100));
                let p50 = median(millis);
                let _ = writeln!(table, "| {what} | {timing} | {name} | {p50:.0} | {p99:.0} | {max:.0} |");
                eprintln!("{what}, {timing}: {name}: p50 {p50:.0} ms, p99 {p99:.0} ms");
            }
        }
    }
    publish(&table, arguments.output.as_deref())
}

/// Kills or stops the leader and returns how long no write succeeded. Restarts the member before it returns.
async fn stop_leader(cluster: &mut Cluster, shutdown: Shutdown) -> Result<Duration, Error> {
    let leader = cluster.leader().await?;
    let mut clients = Vec::new();
    for at in (0..3).filter(|at| *at != leader) {
        let mut client = cluster.members()[at].client().await?;
        // The first put opens the connection before the measurement starts.
        client.put("failover", "before", None).await.map_err(Error::client("a put before the failover"))?;
        clients.push(client);
    }
    let started = Instant::now();
    let elapsed = match shutdown {
        Shutdown::Killed => {
            cluster.member(leader).kill()?;
            first_write(&clients, started).await?
        }
        Shutdown::Stopped => {
            let (exited, elapsed) = futures::join!(cluster.member(leader).terminate(), longest_gap(&clients, started));
            exited?;
            elapsed?
        }
    };
    cluster.launch(leader)?;
    cluster.member(leader).ready().await?;
    Ok(elapsed)
}

async fn first_write(clients: &[Client], started: Instant) -> Result<Duration, Error> {
    let mut tries = FuturesUnordered::new();
    let mut pace = tokio::time::interval(REQUEST_INTERVAL);
    for turn in 0.. {
        tokio::select! {
            _ = pace.tick() => tries.push(put(clients[turn % clients.len()].clone())),
            Some(done) = tries.next() => if done {
                return Ok(started.elapsed());
            },
        }
        if started.elapsed() > FAILOVER_TIMEOUT {
            break;
        }
    }
    Err(Error::Timeout {
        what: "a write".into(),
        waited_ms: FAILOVER_TIMEOUT.as_millis(),
        last: "no write succeeded".into(),
    })
}

/// Returns the longest time between two successful writes. Watches for at least `MIN_OBSERVATION`, and until writes
/// succeed again.
async fn longest_gap(clients: &[Client], started: Instant) -> Result<Duration, Error> {
    const MIN_OBSERVATION: Duration = Duration::from_secs(2);
    let mut tries = FuturesUnordered::new();
    let mut pace = tokio::time::interval(REQUEST_INTERVAL);
    let (mut last, mut longest) = (started, Duration::ZERO);
    for turn in 0.. {
        tokio::select! {
            _ = pace.tick() => tries.push(put(clients[turn % clients.len()].clone())),
            Some(done) = tries.next() => if done {
                longest = longest.max(last.elapsed());
                last = Instant::now();
            },
        }
        let is_over = started.elapsed() > MIN_OBSERVATION && last > started + MIN_OBSERVATION / 2;
        if is_over || started.elapsed() > FAILOVER_TIMEOUT {
            break;
        }
    }
    Ok(longest.max(last.elapsed().saturating_sub(REQUEST_INTERVAL)))
}

async fn put(mut client: Client) -> bool {
    client.put("failover", "value", None).await.is_ok()
}
