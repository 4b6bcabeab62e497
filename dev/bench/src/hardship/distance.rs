//! Measures elections, writes and reads with WAN latency between members. Clients have no added latency.

use std::time::Duration;

use etcd_client::Client;
use futures::future::join_all;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::load::{DEADLINE, VALUE_BYTES, failure_share, latency, millis};
use crate::report::statistics::percentile;
use crate::report::table::{COUNT, Metric, lower};

/// Round-trip times between members: nearby regions, across a continent, and between continents.
pub const ROUND_TRIPS_MS: [u64; 3] = [30, 130, 300];
/// The calls that are measured, in the order of the table.
const SERIES: [(Call, Role); 4] = [
    (Call::Write, Role::Leader),
    (Call::Write, Role::Follower),
    (Call::Read, Role::Leader),
    (Call::Read, Role::Follower),
];
/// The names of the median and of the 99th percentile of each of the [`SERIES`].
const LATENCIES: [[&str; 2]; 4] = [
    ["write at the leader, p50", "write at the leader, p99"],
    ["write at a follower, p50", "write at a follower, p99"],
    ["read at the leader, p50", "read at the leader, p99"],
    ["read at a follower, p50", "read at a follower, p99"],
];
/// How long the cluster stays idle after the network latency is injected. It spans two election timeouts, to show
/// whether delayed heartbeats alone cause an election.
const IDLE: Duration = Duration::from_secs(2);
/// Number of calls in each series, and the time between two of them.
const CALLS: u32 = 400;
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
const KEY: &str = "distance";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Write,
    /// A linearizable read.
    Read,
}

/// A member's Raft role before the latency was injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

/// Measurements of one server at one round-trip time.
#[derive(Clone, Debug, PartialEq)]
pub struct Samples {
    /// Number of elections during the run, measured as the increase of the Raft term.
    elections: u64,
    /// Latencies for each of the [`SERIES`], measured from the scheduled send time. `None` marks a failed call.
    latencies_ms: [Vec<Option<f64>>; 4],
}

impl Samples {
    /// A failed call counts as the full timeout.
    pub fn figures(&self) -> Vec<(Metric<'static>, f64)> {
        let calls = || self.latencies_ms.iter().flatten();
        let failed = 100.0 * calls().filter(|latency| latency.is_none()).count() as f64 / calls().count() as f64;
        let mut figures =
            vec![(lower("elections", COUNT), self.elections as f64), (failure_share("failed requests"), failed)];
        for ([p50, p99], series) in LATENCIES.into_iter().zip(&self.latencies_ms) {
            let series: Vec<f64> = series.iter().map(|latency| latency.unwrap_or(millis(DEADLINE))).collect();
            figures.extend([(latency(p50), percentile(&series, 50)), (latency(p99), percentile(&series, 99))]);
        }
        figures
    }
}

/// Returns the name of a row, by which `--only` selects it.
pub fn name(round_trip_ms: u64) -> String {
    format!("{round_trip_ms} ms between members")
}

/// Measures a new cluster of three with default flags.
pub async fn run(round_trip_ms: u64, flavour: Flavour) -> Result<Samples, Error> {
    let mut cluster = Cluster::builder(flavour, 3).prepare()?;
    let links = cluster.link_all().await?;
    cluster.launch_all().await?;
    let at = cluster.leader().await?;
    let (mut leader, mut follower) =
        (cluster.members()[at].client().await?, cluster.members()[(at + 1) % 3].client().await?);
    for client in [&mut leader, &mut follower] {
        client.put(KEY, vec![b'x'; VALUE_BYTES], None).await.map_err(Error::client("the first write"))?;
    }
    let first_term = term(&cluster).await?;
    links.iter().for_each(|link| link.delay(Duration::from_millis(round_trip_ms / 2)));
    sleep(IDLE).await;

    let started = Instant::now();
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| {
        let (call, role) = SERIES[at];
        let client = if role == Role::Leader { &leader } else { &follower };
        // Each of the four request series starts a quarter of an interval after the previous one, so that their
        // requests don't arrive together.
        series(client, call, started + REQUEST_INTERVAL / 4 * at as u32)
    });
    let latencies_ms = tokio::join!(a, b, c, d).into();
    Ok(Samples { elections: term(&cluster).await? - first_term, latencies_ms })
}

/// Returns the latest term that any member knows.
async fn term(cluster: &Cluster) -> Result<u64, Error> {
    let mut term = 0;
    for member in cluster.members() {
        term = term.max(member.status().await?.raft_term());
    }
    Ok(term)
}

/// Sends each call on schedule, even if earlier ones haven't finished. Failed calls aren't retried.
async fn series(client: &Client, call: Call, first: Instant) -> Vec<Option<f64>> {
    join_all((0..CALLS).map(|number| async move {
        let (mut client, due) = (client.clone(), first + REQUEST_INTERVAL * number);
        sleep_until(due).await;
        let succeeds = async {
            match call {
                Call::Write => client.put(KEY, vec![b'x'; VALUE_BYTES], None).await.is_ok(),
                Call::Read => client.get(KEY, None).await.is_ok(),
            }
        };
        (timeout_at(due + DEADLINE, succeeds).await == Ok(true)).then(|| millis(due.elapsed()))
    }))
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_call_counts_as_full_timeout() {
        let mut latencies_ms = [30.0, 60.0, 31.0, 61.0].map(|latency| vec![Some(latency); 5]);
        latencies_ms[2][0] = None;
        let values: Vec<f64> =
            Samples { elections: 2, latencies_ms }.figures().iter().map(|(_, value)| *value).collect();
        assert_eq!(values, [2.0, 5.0, 30.0, 30.0, 60.0, 60.0, 31.0, 5000.0, 61.0, 61.0]);
    }
}
