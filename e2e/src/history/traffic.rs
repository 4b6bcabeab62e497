//! A random workload whose clients record each request and its outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use etcd_client::{Client, Compare, CompareOp, ConnectOptions, GetOptions, Txn, TxnOp, TxnOpResponse};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use super::operation::{Call, Operation, Outcome, Version};
use crate::Error;
use crate::member;

/// Timeout for a call. After it, the outcome is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of calls that a client records, so that a history fits in memory: 4 million calls of 8 clients.
const MAX_OPERATIONS: usize = 500_000;
/// Pause after a failure, so that a stopped member doesn't fill the history with refused connections.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Pause between the requests of a client of [`Traffic::start_light`].
const THINK_TIME: Duration = Duration::from_millis(20);

/// Endpoints and connection options of clients.
#[derive(Clone, Debug)]
pub struct Dialer {
    endpoints: Vec<String>,
    options: Arc<Mutex<ConnectOptions>>,
}

impl Dialer {
    pub fn new(endpoints: Vec<String>, options: ConnectOptions) -> Dialer {
        Dialer { endpoints, options: Arc::new(Mutex::new(options)) }
    }

    /// Returns an independent copy whose calls have this timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Dialer {
        Dialer::new(self.endpoints.clone(), self.options.lock().clone().with_timeout(timeout))
    }

    /// Replaces the options for all later connections of this value and its clones.
    pub fn set_options(&self, options: ConnectOptions) {
        *self.options.lock() = options;
    }

    /// Connects to the endpoint with this index, modulo the number of endpoints.
    pub async fn connect(&self, at: usize) -> Result<Client, Error> {
        let endpoint = &self.endpoints[at % self.endpoints.len()];
        let options = self.options.lock().clone();
        let connected = Client::connect([endpoint], Some(options)).await;
        connected.map_err(Error::client(format!("connecting to {endpoint}")))
    }
}

impl<T: AsRef<[String]> + ?Sized> From<&T> for Dialer {
    fn from(endpoints: &T) -> Self {
        Dialer::new(endpoints.as_ref().to_vec(), member::connect_options())
    }
}

/// Running clients.
#[derive(Debug)]
pub struct Traffic {
    progress: Progress,
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Vec<Operation>>>,
}

/// Number of acknowledged calls of all clients.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicU64>);

impl Progress {
    pub fn acknowledged(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Traffic {
    /// Starts clients that use `keys` keys with the prefix. Each client uses one member at a time, and changes to the
    /// next one after a failure.
    pub fn start(dial: impl Into<Dialer>, prefix: &str, clients: usize, keys: u32, seed: u64) -> Traffic {
        Self::start_with_pause(dial.into(), prefix, clients, keys, seed, None)
    }

    /// Like [`Traffic::start`], but pauses between requests to leave CPU time for other processes.
    pub fn start_light(dial: Dialer, prefix: &str, clients: usize, keys: u32, seed: u64) -> Traffic {
        Self::start_with_pause(dial, prefix, clients, keys, seed, Some(THINK_TIME))
    }

    /// Like [`Traffic::start`], but each client pauses for this time between its requests.
    pub fn start_with_pause(
        dial: Dialer,
        prefix: &str,
        clients: usize,
        keys: u32,
        seed: u64,
        pause: Option<Duration>,
    ) -> Traffic {
        let progress = Progress::default();
        let stop = Arc::new(AtomicBool::new(false));
        let start = Instant::now();
        let clients = (0..clients)
            .map(|number| {
                let worker = Worker {
                    number,
                    dial: dial.clone(),
                    at: number,
                    connection: None,
                    prefix: prefix.to_owned(),
                    keys,
                    random: StdRng::seed_from_u64(seed.wrapping_add(number as u64)),
                    start,
                    last_mod_revision: 0,
                    recorded: Vec::new(),
                };
                tokio::spawn(worker.run(stop.clone(), progress.clone(), pause))
            })
            .collect();
        Traffic { progress, stop, clients }
    }

    /// Returns the shared count of acknowledged calls.
    pub fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// Waits until every client has finished its call, and returns all operations.
    pub async fn stop(self) -> Result<Vec<Operation>, Error> {
        self.stop.store(true, Ordering::Relaxed);
        let mut operations = Vec::new();
        for client in self.clients {
            let recorded = client.await.map_err(|error| Error::Unexpected {
                what: "a workload client task failed".into(),
                detail: error.to_string(),
            })?;
            operations.extend(recorded);
        }
        Ok(operations)
    }
}

struct Worker {
    number: usize,
    dial: Dialer,
    at: usize,
    connection: Option<Client>,
    prefix: String,
    keys: u32,
    random: StdRng,
    start: Instant,
    /// Modification revision that this client saw last. The next transaction uses it in its condition.
    last_mod_revision: i64,
    recorded: Vec<Operation>,
}

impl Worker {
    async fn run(mut self, stop: Arc<AtomicBool>, progress: Progress, pause: Option<Duration>) -> Vec<Operation> {
        while !stop.load(Ordering::Relaxed) && self.recorded.len() < MAX_OPERATIONS {
            let Some(mut client) = self.connected().await else { continue };
            let call = self.next_call();
            let invoked_ns = self.now_ns();
            let outcome = match tokio::time::timeout(REQUEST_TIMEOUT, perform(&mut client, &call)).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(error)) => classify_error(&error),
                Err(_) => Outcome::Unknown,
            };
            let returned_ns = self.now_ns();
            match &outcome {
                Outcome::Failed | Outcome::Unknown => {
                    self.at += 1;
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Outcome::Written { revision } | Outcome::Deleted { revision, .. } => {
                    self.last_mod_revision = *revision;
                    self.connection = Some(client);
                    progress.0.fetch_add(1, Ordering::Relaxed);
                }
                Outcome::Read { found, .. } => {
                    self.last_mod_revision = found.as_ref().map_or(0, |version| version.mod_revision);
                    self.connection = Some(client);
                    progress.0.fetch_add(1, Ordering::Relaxed);
                }
            }
            self.recorded.push(Operation { client: self.number, call, outcome, invoked_ns, returned_ns });
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
        }
        self.recorded
    }

    async fn connected(&mut self) -> Option<Client> {
        if let Some(client) = self.connection.take() {
            return Some(client);
        }
        match self.dial.connect(self.at).await {
            Ok(client) => Some(client),
            Err(_) => {
                self.at += 1;
                tokio::time::sleep(RETRY_INTERVAL).await;
                None
            }
        }
    }

    fn next_call(&mut self) -> Call {
        let key = format!("{}{}", self.prefix, self.random.random_range(0..self.keys));
        let value = format!("{}-{}", self.number, self.recorded.len());
        match self.random.random_range(0..10) {
            0..=3 => Call::Put { key, value },
            4 => Call::Delete { key },
            5..=6 => Call::PutIf { key, expected: self.last_mod_revision, value },
            7..=8 => Call::Get { key, serializable: false },
            _ => Call::Get { key, serializable: true },
        }
    }

    fn now_ns(&self) -> u64 {
        // Overflows only after 584 years.
        self.start.elapsed().as_nanos() as u64
    }
}

async fn perform(client: &mut Client, call: &Call) -> Result<Outcome, etcd_client::Error> {
    match call {
        Call::Put { key, value } => {
            let response = client.put(key.as_str(), value.as_str(), None).await?;
            Ok(Outcome::Written { revision: response.header().map_or(0, |header| header.revision()) })
        }
        Call::Delete { key } => {
            let response = client.delete(key.as_str(), None).await?;
            let revision = response.header().map_or(0, |header| header.revision());
            Ok(Outcome::Deleted { revision, deleted: response.deleted() })
        }
        Call::Get { key, serializable } => {
            let options = serializable.then(|| GetOptions::new().with_serializable());
            let response = client.get(key.as_str(), options).await?;
            let revision = response.header().map_or(0, |header| header.revision());
            Ok(Outcome::Read { revision, found: response.kvs().first().map(version) })
        }
        Call::PutIf { key, expected, value } => {
            let txn = Txn::new()
                .when([Compare::mod_revision(key.as_str(), CompareOp::Equal, *expected)])
                .and_then([TxnOp::put(key.as_str(), value.as_str(), None)])
                .or_else([TxnOp::get(key.as_str(), None)]);
            let response = client.txn(txn).await?;
            let revision = response.header().map_or(0, |header| header.revision());
            if response.succeeded() {
                return Ok(Outcome::Written { revision });
            }
            let found = response.op_responses().into_iter().find_map(|response| match response {
                TxnOpResponse::Get(get) => get.kvs().first().map(version),
                _ => None,
            });
            Ok(Outcome::Read { revision, found })
        }
    }
}

fn version(kv: &etcd_client::KeyValue) -> Version {
    Version { value: String::from_utf8_lossy(kv.value()).into_owned(), mod_revision: kv.mod_revision() }
}

/// Classifies an error. A request rejected before it was proposed to Raft has definitely failed. After any other error,
/// the write may have been applied.
fn classify_error(error: &etcd_client::Error) -> Outcome {
    match error {
        etcd_client::Error::GRpcStatus(status)
            if matches!(status.code(), tonic::Code::InvalidArgument | tonic::Code::OutOfRange) =>
        {
            Outcome::Failed
        }
        _ => Outcome::Unknown,
    }
}
