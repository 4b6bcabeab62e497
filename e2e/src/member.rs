//! An etcd member, either ours or upstream's. The same flags start both.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, StatusResponse, TlsOptions};

use crate::Error;
use crate::binaries::Flavour;
use crate::client::health;
use crate::environment::link::Link;
use crate::port::Port;
use crate::process::Process;
use crate::wait::{self, Check};

/// Timeout for a started member to become healthy.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a call. After it, the outcome is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// `GOMAXPROCS` values that members alternate between, to cover both the single-threaded and the multi-threaded
/// runtime.
const THREADS: [&str; 2] = ["1", "4"];

/// A member with its ports and directory, running or not.
#[derive(Debug)]
pub struct Member {
    name: String,
    flavour: Flavour,
    /// Overrides the server binary that `flavour` selects.
    binary: Option<PathBuf>,
    /// Command that runs the server, such as `strace` with its options.
    wrapper: Vec<String>,
    dir: PathBuf,
    client: Port,
    peer: Port,
    /// URL of the fault-injecting proxy in front of the peer port, if any.
    link_url: Option<String>,
    /// Port for health checks in plain text, if clients must use TLS.
    metrics: Option<Port>,
    peers_are_secured: bool,
    connect_options: ConnectOptions,
    flags: Vec<String>,
    environment: Vec<(String, String)>,
    process: Option<Process>,
}

impl Member {
    /// Reserves the ports of a member. Starts nothing. The data directory will be `dir/NAME.etcd`.
    pub fn prepare(flavour: Flavour, name: &str, dir: &Path) -> Result<Member, Error> {
        Ok(Member {
            name: name.to_owned(),
            flavour,
            binary: None,
            wrapper: Vec::new(),
            dir: dir.to_owned(),
            client: Port::reserve()?,
            peer: Port::reserve()?,
            link_url: None,
            metrics: None,
            peers_are_secured: false,
            connect_options: connect_options(),
            flags: Vec::new(),
            environment: Vec::new(),
            process: None,
        })
    }

    /// Makes clients use TLS. The caller must add the flags for the certificate.
    pub fn secure_clients(&mut self) -> Result<(), Error> {
        let metrics = Port::reserve()?;
        self.flags.push(format!("--listen-metrics-urls={}", metrics.url()));
        self.metrics = Some(metrics);
        Ok(())
    }

    /// Sets the CA and the certificate of [`Member::client`].
    pub fn set_client_tls(&mut self, tls: TlsOptions) {
        self.connect_options = connect_options().with_tls(tls);
    }

    /// Returns the options of [`Member::client`].
    pub fn connect_options(&self) -> ConnectOptions {
        self.connect_options.clone()
    }

    /// Makes peers use TLS. The caller must add the flags for the certificate.
    pub fn secure_peers(&mut self) {
        self.peers_are_secured = true;
    }

    /// Returns the URL for clients.
    pub fn client_url(&self) -> String {
        url(self.metrics.is_some(), &self.client)
    }

    /// Adds a flag to all later starts, after the flags that the harness sets. If a flag is repeated, the last value
    /// counts.
    pub fn flag(&mut self, flag: impl Into<String>) {
        self.flags.push(flag.into());
    }

    /// Adds an environment variable to all later starts.
    pub fn environment(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Selects the binary for all later starts. The data directory stays.
    pub fn set_flavour(&mut self, flavour: Flavour) {
        self.flavour = flavour;
        self.binary = None;
    }

    /// Selects another release of the server for all later starts, until [`Member::set_flavour`] is called.
    pub fn set_binary(&mut self, binary: &Path) {
        self.binary = Some(binary.to_owned());
    }

    /// Sets a wrapper command for later starts. It must `exec` the server. An empty slice removes the wrapper.
    pub fn wrap(&mut self, wrapper: &[&str]) {
        self.wrapper = wrapper.iter().map(|&word| word.to_owned()).collect();
    }

    /// Starts a fault-injecting proxy in front of the peer port, and advertises it as the peer URL.
    pub(crate) async fn link(&mut self) -> Result<Link, Error> {
        let link = Link::start(self.peer.address()).await?;
        self.link_url = Some(link.url());
        Ok(link)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn flavour(&self) -> Flavour {
        self.flavour
    }

    /// Returns the file with the output of all starts.
    pub fn log_file(&self) -> PathBuf {
        self.dir.join(format!("{}.log", self.name))
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join(format!("{}.etcd", self.name))
    }

    /// Returns the largest RocksDB SST file in the member's data directory, or `None` before the first flush. Looks
    /// only in the initial database, `rows-1`, so the member must not have installed a snapshot.
    pub fn largest_sst(&self) -> Option<PathBuf> {
        let files = std::fs::read_dir(self.data_dir().join("member/store/rows-1")).ok()?.flatten();
        let ssts = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
        ssts.max_by_key(|sst| sst.metadata().map_or(0, |metadata| metadata.len())).map(|sst| sst.path())
    }

    /// Returns the address for clients, without a scheme.
    pub fn endpoint(&self) -> String {
        self.client.address().to_string()
    }

    /// Returns the URL for peers.
    pub fn peer_url(&self) -> String {
        self.link_url.clone().unwrap_or_else(|| self.listen_peer_url())
    }

    fn listen_peer_url(&self) -> String {
        url(self.peers_are_secured, &self.peer)
    }

    /// Returns `NAME=PEER_URL`, which is the member's entry in `--initial-cluster`.
    pub fn initial_entry(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    /// Starts the process with this value of `--initial-cluster`, or without the flag if the value is empty.
    /// [`Member::ready`] waits until it is healthy.
    pub fn start(&mut self, initial_cluster: &str) -> Result<(), Error> {
        let binary = self.binary.clone().map_or_else(|| self.flavour.etcd(), Ok)?;
        let mut command = match self.wrapper.split_first() {
            Some((wrapper, options)) => {
                let mut command = Command::new(wrapper);
                command.args(options).arg(binary);
                command
            }
            None => Command::new(binary),
        };
        // The developer's environment variables, such as `ETCD_*` or proxy settings, must not affect the member.
        command.env_clear();
        let threads = forced_threads().or_else(|| threads(&self.name).filter(|_| self.flavour == Flavour::Quorate));
        command.envs(threads.map(|threads| ("GOMAXPROCS", threads)));
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
            .args(["--name", &self.name])
            .arg("--data-dir")
            .arg(self.data_dir())
            .args(["--listen-client-urls", &self.client_url(), "--advertise-client-urls", &self.client_url()])
            .args(["--listen-peer-urls", &self.listen_peer_url(), "--initial-advertise-peer-urls", &self.peer_url()])
            .args(["--log-outputs", "stderr"])
            .args(&self.flags);
        if !initial_cluster.is_empty() {
            command.args(["--initial-cluster", initial_cluster]);
        }
        self.process = Some(Process::start(&format!("{} {}", self.flavour, self.name), command, &self.log_file())?);
        Ok(())
    }

    /// Waits until the member is healthy: it has a leader and serves requests.
    pub async fn ready(&mut self) -> Result<(), Error> {
        let address = self.metrics.as_ref().unwrap_or(&self.client).address();
        let what = format!("health of {}", self.name);
        wait::until(&what, READY_TIMEOUT, async || {
            self.running()?.check_running()?;
            Ok(Check::from_result(health::is_healthy(address).await))
        })
        .await
    }

    /// Returns the process, or an error if it wasn't started.
    pub fn running(&mut self) -> Result<&mut Process, Error> {
        let name = &self.name;
        self.process.as_mut().ok_or_else(|| Error::Exited {
            name: name.clone(),
            status: "not started".into(),
            log: String::new(),
        })
    }

    /// Returns whether the member was started and hasn't been stopped by the test.
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) -> Result<(), Error> {
        self.process.take().map_or(Ok(()), Process::kill)
    }

    /// Sends SIGTERM and waits until the process has exited. Returns `None` if it wasn't running.
    pub async fn terminate(&mut self) -> Result<Option<ExitStatus>, Error> {
        match self.process.take() {
            Some(process) => process.terminate().await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns a client that uses only this member.
    pub async fn client(&self) -> Result<Client, Error> {
        let connected = Client::connect([self.endpoint()], Some(self.connect_options())).await;
        connected.map_err(Error::client(format!("connecting to {}", self.name)))
    }

    /// Returns the member's response to `Status`.
    pub async fn status(&self) -> Result<StatusResponse, Error> {
        self.client().await?.status().await.map_err(Error::client(format!("the status of {}", self.name)))
    }

    /// Returns the id under which the member runs.
    pub async fn id(&self) -> Result<u64, Error> {
        Ok(self.status().await?.header().map_or(0, |header| header.member_id()))
    }

    /// Returns the status code and body of `GET path`, such as `/readyz` or `/metrics`.
    pub async fn get(&self, path: &str) -> Result<(u16, String), Error> {
        health::get(self.metrics.as_ref().unwrap_or(&self.client).address(), path).await
    }
}

/// Connects to the given endpoints. The client's calls have a timeout.
pub async fn connect(endpoints: &[String]) -> Result<Client, Error> {
    Client::connect(endpoints, Some(connect_options()))
        .await
        .map_err(Error::client(format!("connecting to {endpoints:?}")))
}

pub(crate) fn connect_options() -> ConnectOptions {
    ConnectOptions::new().with_connect_timeout(REQUEST_TIMEOUT).with_timeout(REQUEST_TIMEOUT)
}

/// Returns `QUORATE_E2E_THREADS`, which is the `GOMAXPROCS` of all members, also of etcd's.
pub(crate) fn forced_threads() -> Option<String> {
    std::env::var("QUORATE_E2E_THREADS").ok()
}

/// Returns a number of threads that depends on the names of the test and the member. Returns `None` outside of tests,
/// so that benchmarks measure the default.
fn threads(member: &str) -> Option<String> {
    let thread = std::thread::current();
    thread.name().filter(|name| name.contains("::")).map(|test| threads_of(test, member).to_owned())
}

/// Picks a thread count deterministically. Members with consecutive names get different counts.
fn threads_of(test: &str, member: &str) -> &'static str {
    THREADS[test.bytes().chain(member.bytes()).map(usize::from).sum::<usize>() % THREADS.len()]
}

fn url(is_secured: bool, port: &Port) -> String {
    format!("{}://{}", if is_secured { "https" } else { "http" }, port.address())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_members_alternate_between_one_and_four_threads() {
        assert_eq!(["m0", "m1", "m2"].map(|member| threads_of("kv::b", member)), ["1", "4", "1"]);
        assert_eq!(["m0", "m1", "m2"].map(|member| threads_of("kv::a", member)), ["4", "1", "4"]);
    }
}
