//! A light load from etcd's Go client (e2e/tools/etcd/workload), which records each request that fails.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use serde::Deserialize;

use crate::process::Process;
use crate::wait::{self, Check};
use crate::{Error, binaries};

const CLIENTS: usize = 4;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(120);
/// Enough for round robin to reach each of three members twice.
const PROGRESS_REQUESTS: usize = 6;

/// Clients that have all endpoints, and each send one put or get at a time. Only the library retries.
pub struct Load {
    process: Process,
    output: BufReader<File>,
    partial_line: String,
    requests: Vec<Request>,
}

/// A request that has returned. Its times are those of [`now_us`].
#[derive(Clone, Debug, Deserialize)]
pub struct Request {
    pub client: usize,
    pub sent_us: u64,
    pub returned_us: u64,
    pub error: Option<String>,
}

impl Load {
    /// Starts the program in `dir`, and waits for its first responses. `flags` are for TLS and authentication.
    pub async fn start(urls: &[String], dir: &Path, flags: &[&str]) -> Result<Self, Error> {
        let (mut command, log) = (Command::new(binaries::tool("workload")?), dir.join("load.log"));
        command.arg(format!("-serial={CLIENTS}")).arg(format!("-endpoints={}", urls.join(","))).args(flags);
        command.current_dir(dir).env_clear().env("GOMAXPROCS", "1");
        let process = Process::start("the load", command, &log)?;
        let output = BufReader::new(File::open(&log).map_err(Error::io("opening the output of the load"))?);
        let mut load = Self { process, output, partial_line: String::new(), requests: Vec::new() };
        load.wait_for_progress().await?;
        Ok(load)
    }

    /// Waits until some new requests of each client have succeeded. All earlier requests have returned by then.
    pub async fn wait_for_progress(&mut self) -> Result<(), Error> {
        let (since_us, known) = (now_us(), self.requests.len());
        wait::until("responses to all clients", PROGRESS_TIMEOUT, async || {
            self.read()?;
            let mut successes = [0_usize; CLIENTS];
            for request in &self.requests[known..] {
                successes[request.client] += usize::from(request.sent_us > since_us && request.error.is_none());
            }
            Ok(if successes.iter().all(|&count| count >= PROGRESS_REQUESTS) {
                Check::Ready(())
            } else {
                Check::Pending(format!("{successes:?} successes, and then {:?}", self.requests.last()))
            })
        })
        .await
    }

    /// Removes and returns the requests up to the last [`Load::wait_for_progress`].
    pub fn take_requests(&mut self) -> Vec<Request> {
        std::mem::take(&mut self.requests)
    }

    fn read(&mut self) -> Result<(), Error> {
        self.process.check_running()?;
        loop {
            self.output.read_line(&mut self.partial_line).map_err(Error::io("reading the output of the load"))?;
            if !self.partial_line.ends_with('\n') {
                return Ok(());
            }
            let line = std::mem::take(&mut self.partial_line);
            let Ok(request) = serde_json::from_str::<Request>(&line) else {
                return Err(Error::Unexpected { what: "the output of the load".into(), detail: line });
            };
            self.requests.push(request);
        }
    }
}

/// Returns the Unix time.
pub fn now_us() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
}
