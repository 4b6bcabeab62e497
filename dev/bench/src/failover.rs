//! Measures write downtime during leader failover.
//!
//! An etcd cluster and a Quorate cluster run side by side and lose their leaders alternately. Clients of the other two
//! members try a put every few milliseconds. After SIGKILL, downtime is the time to the first successful put. For a
//! graceful shutdown, it is the longest gap between successful puts.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::Client;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;

use crate::driver::servers;
use crate::report::table::{Table, lower};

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
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    Killed,
    Stopped,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let timings: [(u32, &[&str]); 2] = [(1000, &[]), (500, &["--heartbeat-interval=100", "--election-timeout=500"])];
    let mut table = Table::new(
        "Three members, with a heartbeat interval of 100 ms. The default election timeout is 1000 ms. For `kill -9`, \
         the time from the signal to the first successful write on another member. For SIGTERM, the longest gap \
         between successful writes.",
    );
    for (election_timeout_ms, flags) in timings {
        let mut clusters = Vec::new();
        for (name, flavour, binary) in servers::list(arguments.baseline.as_deref())? {
            let builder = flags.iter().fold(Cluster::builder(flavour, 3), |builder, flag| builder.flag(*flag));
            let mut cluster = builder.prepare()?;
            (0..3).for_each(|at| cluster.member(at).set_binary(&binary));
            cluster.launch_all().await?;
            clusters.push((name, cluster));
        }
        for (shutdown, what) in [(Shutdown::Killed, "`kill -9`"), (Shutdown::Stopped, "SIGTERM")] {
            let group = format!("{what}, election timeout {election_timeout_ms} ms");
            for round in 0..arguments.kills {
                for turn in 0..clusters.len() {
                    let at = (round + turn) % clusters.len();
                    let millis = stop_leader(&mut clusters[at].1, shutdown).await?.as_secs_f64() * 1000.0;
                    table.record(&group, clusters[at].0, [(lower("write downtime", "ms"), millis)]);
                }
            }
        }
    }
    Ok(vec![table])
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
