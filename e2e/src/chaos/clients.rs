//! Runs the clients of a trial, which are a Go program (e2e/tools/etcd/workload), and collects their results.

use std::fmt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Instant;

use clap::ValueEnum;
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinHandle;

use super::cluster::{Cluster, PASSWORD};
use super::trial::{Deployment, Word, Workload};
use crate::history::{Event, Operation};
use crate::{Error, binaries};

pub struct Clients {
    process: Child,
    reader: JoinHandle<()>,
    results: Arc<Mutex<Results>>,
    ready: Instant,
}

#[derive(Default)]
pub struct Results {
    pub samples: Vec<Sample>,
    pub operations: Vec<Operation>,
    pub deliveries: Vec<Delivery>,
    pub progress: Vec<Progress>,
    /// Of the guarantees of lists, leases and locks, which the clients check themselves.
    pub violations: Vec<String>,
}

/// A line of the program's output.
#[derive(Deserialize)]
enum Record {
    Sample(Sample),
    Operation(Operation),
    Delivery(Delivery),
    Progress(Progress),
    Violation(String),
}

/// One kind of request, which a client sends at a fixed rate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Probe {
    /// A member's name, or `all` for the client with all endpoints.
    pub target: String,
    pub name: String,
}

/// A request of a probe. Its times are those of [`Clients::now`].
#[derive(Clone, Debug, Deserialize)]
pub struct Sample {
    pub probe: Probe,
    pub sent: f64,
    pub returned: f64,
    pub error: Option<String>,
    /// The highest Raft term in any response so far.
    pub term: u64,
}

/// An event that a watch received.
#[derive(Debug, Deserialize)]
pub struct Delivery {
    pub target: String,
    /// The last revision that the watch had received before, or had lost to a compaction.
    pub after: i64,
    pub event: Event,
}

/// A progress notification that a watch received.
#[derive(Debug, Deserialize)]
pub struct Progress {
    pub target: String,
    /// See [`Delivery::after`].
    pub after: i64,
    pub revision: i64,
}

impl Clients {
    /// Connects, and stores the data that the workload needs.
    pub async fn connect(cluster: &Cluster) -> Result<Self, Error> {
        let trial = &cluster.trial;
        let urls: Vec<String> = (0..trial.voters()).map(|at| cluster.client_url(at)).collect();
        let workloads = Workload::value_variants().iter().filter(|&&word| word != Workload::Idle && trial.has(word));
        let mut process = Command::new(binaries::tool("workload")?)
            .args(["-endpoints", &urls.join(",")])
            .args(trial.has(Deployment::Tls).then(|| format!("-cacert={}", cluster.ca.certificate().display())))
            .args(trial.has(Deployment::Auth).then(|| format!("-password={PASSWORD}")))
            .args(workloads.map(|&word| Word::from(word).to_string()))
            .env_clear()
            .envs([("GOMAXPROCS", "1"), ("GOGC", "400")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(Error::io("starting the clients"))?;
        if let Some(mut lines) = process.stdout.take().map(|stdout| BufReader::new(stdout).lines())
            && let Ok(Some(_ready)) = lines.next_line().await
        {
            let results = Arc::default();
            let reader = tokio::spawn(read(lines, Arc::clone(&results)));
            return Ok(Self { process, reader, results, ready: Instant::now() });
        }
        Err(Error::Unexpected { what: "the clients".into(), detail: failure(process).await.unwrap_or_default() })
    }

    /// Starts the probes.
    pub async fn start(&mut self) -> Result<(), Error> {
        let Some(stdin) = &mut self.process.stdin else { return Ok(()) };
        stdin.write_all(b"\n").await.map_err(Error::io("starting the probes"))
    }

    /// Returns the seconds since the clients connected.
    pub fn now(&self) -> f64 {
        self.ready.elapsed().as_secs_f64()
    }

    pub fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock()
    }

    /// Stops the probes. Also returns why the history is incomplete, if it is.
    pub async fn finish(self) -> (Results, Option<String>) {
        let failure = failure(self.process).await.or(self.reader.await.err().map(|error| error.to_string()));
        (std::mem::take(&mut self.results.lock()), failure)
    }
}

impl Results {
    /// Returns the last revision that any watch has received.
    pub fn watched_revision(&self) -> i64 {
        self.deliveries.iter().map(|delivery| delivery.event.revision).max().unwrap_or(1)
    }
}

/// Closes the program's stdin, waits for its exit, and returns its error.
async fn failure(process: Child) -> Option<String> {
    match process.wait_with_output().await {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Some(error.to_string()),
    }
}

async fn read(mut lines: Lines<BufReader<ChildStdout>>, results: Arc<Mutex<Results>>) {
    while let Ok(Some(line)) = lines.next_line().await {
        let mut results = results.lock();
        match serde_json::from_str(&line) {
            Ok(Record::Sample(sample)) => results.samples.push(sample),
            Ok(Record::Operation(operation)) => results.operations.push(operation),
            Ok(Record::Delivery(delivery)) => results.deliveries.push(delivery),
            Ok(Record::Progress(progress)) => results.progress.push(progress),
            Ok(Record::Violation(violation)) => results.violations.push(violation),
            Err(error) => results.violations.push(format!("the clients printed {line}: {error}")),
        }
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} through {}", self.name, self.target)
    }
}
