//! The loads, and the clients that send them.

use std::fmt;
use std::time::{Duration, Instant};

use etcd_client::{KvClient, WatchOptions, WatchStream};
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};

use super::floor;
use super::server::{MEMBERS, Server};
use crate::driver::fill::random;
use crate::driver::open_loop::{CallStats, at_fixed_rate};
use crate::driver::workload::KEY;

/// Puts choose among this many keys at random, so they both create and overwrite keys.
const KEYS: u32 = 100_000;
const PREFIX: &str = "load/";
const VALUE_BYTES: usize = 256;
const LARGE_VALUE_BYTES: usize = 2048;
/// Timeout for an overloaded cluster to work off its backlog.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(60);

/// A load. Those with a number send that many requests per second, to all members in turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// One put after the other, to the leader.
    OneClient,
    LargePuts(u32),
    /// Puts, and a watcher of all of them on a follower.
    WatchedPuts(u32),
    Reads(u32),
    Idle,
}

impl Load {
    pub fn applies_to(self, server: &Server) -> bool {
        !matches!((self, server), (Load::Reads(_) | Load::Idle, Server::Floor(_)))
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Load::OneClient => f.write_str("one client's put"),
            Load::LargePuts(rate) => write!(f, "{rate} puts/s of 2 KiB"),
            Load::WatchedPuts(rate) => write!(f, "{rate} puts/s with a watcher"),
            Load::Reads(rate) => write!(f, "{rate} linearizable reads/s"),
            Load::Idle => f.write_str("idle"),
        }
    }
}

/// The results of a run.
pub struct Run {
    pub calls: CallStats,
    /// For each watch event, the time since its put was sent.
    pub event_millis: Vec<f64>,
    /// What the costs are divided by: the completed requests, or the seconds of an idle run.
    pub units: f64,
}

/// The open connections for one run of a load.
pub struct Clients {
    sender: Sender,
    watcher: Option<WatchStream>,
}

impl Clients {
    pub async fn connect(server: &Server, load: Load) -> Result<Clients, Error> {
        let mut watcher = None;
        let target = match server {
            Server::Floor(floor) => Target::Floor(floor.connect().await.map_err(Error::io("connecting to the floor"))?),
            Server::Cluster { cluster, .. } => {
                let mut clients = connect_to_members(cluster).await?;
                let leader = cluster.leader().await?;
                match load {
                    Load::OneClient => clients = vec![clients.swap_remove(leader)],
                    Load::WatchedPuts(_) => watcher = Some(watch(cluster, (leader + 1) % MEMBERS).await?),
                    Load::LargePuts(_) | Load::Reads(_) | Load::Idle => {}
                }
                Target::Members(clients)
            }
        };
        Ok(Clients { sender: Sender { load, target, epoch: Instant::now() }, watcher })
    }

    /// Sends the load. Requests that are in flight after `duration` are cancelled.
    pub async fn run(&mut self, duration: Duration) -> Result<Run, Error> {
        let mut event_millis = Vec::new();
        let calls = match &mut self.watcher {
            None => self.sender.run(duration).await?,
            Some(watcher) => tokio::select! {
                calls = self.sender.run(duration) => calls?,
                Err(error) = receive_events(watcher, self.sender.epoch, &mut event_millis) => return Err(error),
            },
        };
        let units = if self.sender.load == Load::Idle { calls.seconds } else { calls.millis.len() as f64 };
        Ok(Run { calls, event_millis, units })
    }
}

/// Connects to each member, and puts the key that reads get. A member responds after it has applied all earlier
/// entries, so no backlog remains.
pub async fn connect_to_members(cluster: &Cluster) -> Result<Vec<KvClient>, Error> {
    let mut clients = Vec::new();
    for member in cluster.members() {
        let mut client = member.client().await?.kv_client();
        wait::until(&format!("a put on {}", member.name()), BACKLOG_TIMEOUT, async || {
            Ok(Check::from_result(client.put(KEY, random(VALUE_BYTES), None).await))
        })
        .await?;
        clients.push(client);
    }
    Ok(clients)
}

async fn watch(cluster: &Cluster, at: usize) -> Result<WatchStream, Error> {
    let mut client = cluster.members()[at].client().await?;
    let options = WatchOptions::new().with_prefix();
    let mut watcher = client.watch(PREFIX, Some(options)).await.map_err(Error::client("a watch"))?;
    watcher.message().await.map_err(Error::client("the creation of a watch"))?;
    Ok(watcher)
}

/// Records the delay of each event. Returns only if the watch fails.
async fn receive_events(watcher: &mut WatchStream, epoch: Instant, millis: &mut Vec<f64>) -> Result<(), Error> {
    while let Some(response) = watcher.message().await.map_err(Error::client("the events of a watch"))? {
        let now = epoch.elapsed().as_secs_f64();
        let timestamps = response.events().iter().filter_map(|event| event.kv()?.value().first_chunk::<8>());
        millis.extend(timestamps.map(|sent| (now - f64::from_le_bytes(*sent)) * 1000.0));
    }
    Err(Error::Unexpected { what: "a watch".into(), detail: "the member closed the stream".into() })
}

struct Sender {
    load: Load,
    target: Target,
    /// Each value starts with the seconds since this time, for the watcher.
    epoch: Instant,
}

enum Target {
    Members(Vec<KvClient>),
    Floor(floor::Connection),
}

impl Sender {
    async fn run(&self, duration: Duration) -> Result<CallStats, Error> {
        let (started, mut millis) = (Instant::now(), Vec::new());
        match self.load {
            Load::LargePuts(rate) | Load::WatchedPuts(rate) | Load::Reads(rate) => {
                return Ok(at_fixed_rate(rate, tokio::time::sleep(duration), |number| self.send(number)).await.1);
            }
            Load::OneClient => {
                while started.elapsed() < duration {
                    let sent = Instant::now();
                    self.send(millis.len()).await?;
                    millis.push(sent.elapsed().as_secs_f64() * 1000.0);
                }
            }
            Load::Idle => tokio::time::sleep(duration).await,
        }
        Ok(CallStats { millis, seconds: started.elapsed().as_secs_f64(), failure: None })
    }

    async fn send(&self, number: usize) -> Result<(), Error> {
        let mut client = match &self.target {
            Target::Members(clients) => clients[number % clients.len()].clone(),
            Target::Floor(connection) => return connection.put().await.map_err(Error::io("a put on the floor")),
        };
        let mut value = match self.load {
            Load::Reads(_) => return client.get(KEY, None).await.map(drop).map_err(Error::client("a read")),
            Load::LargePuts(_) => random(LARGE_VALUE_BYTES),
            _ => random(VALUE_BYTES),
        };
        value[..8].copy_from_slice(&self.epoch.elapsed().as_secs_f64().to_le_bytes());
        let key = format!("{PREFIX}{:05}", rand::random_range(0..KEYS));
        client.put(key, value, None).await.map(drop).map_err(Error::client("a put"))
    }
}
