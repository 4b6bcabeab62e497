//! `etcd gateway start`: forwards TCP connections to the members of a cluster. The gateway doesn't terminate TLS:
//! clients and members see each other's certificates.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_format::secret;
use quorate_tls::client::{Connector, Settings};
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::{Dialer, Stream};
use quorate_tls::net::{keepalive, listen};
use rand::RngExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::command::Gateway;

/// Timeout for connecting to a member. It deactivates the endpoint, like a refused connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// File descriptors kept in reserve when computing the connection limit. Each forwarded connection uses two.
const RESERVED_FILES: u64 = 50;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot listen on --listen-addr={address}")]
    Listen { address: String, source: io::Error },
    #[error("--endpoints has {0:?}, which is not HOST:PORT")]
    Endpoint(String),
    #[error(
        "--endpoints has {0}, the address that the gateway itself listens on: it would forward connections to itself"
    )]
    Loop(String),
    #[error("no usable member was discovered: {0}")]
    NoMember(String),
    #[error("--trusted-ca-file can't be used")]
    TrustedCa(#[from] quorate_tls::Error),
}

#[derive(Debug)]
struct Remote {
    address: String,
    /// SRV priority: a member is used only while all members with lower values are unavailable.
    priority: u16,
    weight: u16,
    /// Time of the last connection attempt, if it failed.
    failed_at: Mutex<Option<Instant>>,
}

/// Serves until the process exits.
pub async fn run(arguments: Gateway) -> Result<(), Error> {
    let remotes = remotes(&arguments).await?;
    let failed = |source| Error::Listen { address: arguments.listen_addr.clone(), source };
    let socket = bind(&arguments.listen_addr).await.map_err(failed)?;
    let local_addr = socket.local_addr().map_err(failed)?;
    for remote in &remotes {
        // An address that can't be resolved at the start may become resolvable later.
        let addresses = tokio::net::lookup_host(&remote.address).await.into_iter().flatten();
        if addresses.into_iter().any(|address| is_own_address(address, local_addr)) {
            return Err(Error::Loop(remote.address.clone()));
        }
    }
    let endpoints: Vec<&str> = remotes.iter().map(|remote| remote.address.as_str()).collect();
    tracing::info!(?endpoints, address = %local_addr, "ready to proxy client requests");
    quorate_member::notify::ready();
    let gateway = Arc::new(Balancer { remotes, retry_delay: arguments.retry_delay, round_robin: AtomicUsize::new(0) });
    let permits = Arc::new(Semaphore::new(max_connections()));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let (client, remote) = match listen::accept(&socket).await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
        };
        let gateway = gateway.clone();
        tokio::spawn(async move {
            forward(client, remote, &gateway).await;
            drop(permit);
        });
    }
    Ok(())
}

/// Resolves `address`, and listens on the first result that can be bound.
async fn bind(address: &str) -> io::Result<TcpListener> {
    let mut last_error = io::Error::from(io::ErrorKind::NotFound);
    for address in tokio::net::lookup_host(address).await? {
        match listen::bind(address, false) {
            Ok(socket) => return Ok(socket),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn forward(mut client: TcpStream, from: SocketAddr, gateway: &Balancer) {
    let Some(mut member) = gateway.connect().await else {
        tracing::warn!(client = %from, "no member accepts connections");
        return;
    };
    // Disables Nagle's algorithm, so that forwarded data isn't delayed.
    let _ = client.set_nodelay(true);
    keepalive::enable_inbound(&client);
    if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut member).await {
        tracing::debug!(client = %from, %error, "a forwarded connection ended with an error");
    }
}

struct Balancer {
    remotes: Vec<Remote>,
    /// How long a member stays deactivated after a failed connection.
    retry_delay: Duration,
    round_robin: AtomicUsize,
}

impl Balancer {
    /// Connects to a member. Returns `None` if all attempts fail.
    async fn connect(&self) -> Option<Stream> {
        let (started, dial) = (Instant::now(), Dialer::default());
        while let Some(remote) = self.pick(started) {
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, open(&dial, &remote.address, false)).await;
            *remote.failed_at.lock() = (!matches!(connected, Ok(Ok(_)))).then(Instant::now);
            match connected {
                Ok(Ok(stream)) => return Some(stream),
                Ok(Err(error)) => tracing::warn!(address = remote.address, %error, "deactivated endpoint"),
                Err(_) => tracing::warn!(
                    address = remote.address,
                    "deactivated endpoint: it did not accept a connection in time"
                ),
            }
        }
        None
    }

    /// Chooses the member to forward a connection to.
    ///
    /// Candidates are the members without a recent connection failure that have the lowest SRV priority value. One is
    /// picked at random by SRV weight, or round-robin if all weights are 0. If all members have failed recently, the
    /// one that failed first is picked, because it may have restarted. Members that have failed since `started` are
    /// never picked.
    fn pick(&self, started: Instant) -> Option<&Remote> {
        let failed_at = |remote: &Remote| *remote.failed_at.lock();
        let is_active = |remote: &&Remote| {
            failed_at(remote).is_none_or(|failed_at| failed_at < started && failed_at.elapsed() >= self.retry_delay)
        };
        let Some(first) = self.remotes.iter().filter(is_active).map(|remote| remote.priority).min() else {
            let left =
                self.remotes.iter().filter(|remote| failed_at(remote).is_some_and(|failed_at| failed_at < started));
            return left.min_by_key(|remote| failed_at(remote));
        };
        let chosen: Vec<&Remote> =
            self.remotes.iter().filter(|remote| remote.priority == first).filter(is_active).collect();
        let weight: u32 = chosen.iter().map(|remote| u32::from(remote.weight)).sum();
        if weight == 0 {
            return chosen.get(self.round_robin.fetch_add(1, Ordering::Relaxed) % chosen.len().max(1)).copied();
        }
        let mut left = rand::rng().random_range(0..weight);
        chosen.into_iter().find(|remote| {
            let member_weight = u32::from(remote.weight);
            let hit = left < member_weight;
            left = left.saturating_sub(member_weight);
            hit
        })
    }
}

async fn remotes(arguments: &Gateway) -> Result<Vec<Remote>, Error> {
    if let Some(domain) = arguments.discovery_srv.as_deref().filter(|domain| !domain.is_empty()) {
        return discover(arguments, domain).await;
    }
    let remote = |endpoint: &String| {
        let address = endpoint.split_once("://").map_or(endpoint.as_str(), |(_, address)| address);
        // Strip the URL's userinfo, which isn't needed to connect.
        let address = address.rsplit_once('@').map_or(address, |(_, address)| address);
        match address.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => {
                Ok(Remote { address: address.to_owned(), priority: 0, weight: 0, failed_at: Mutex::default() })
            }
            _ => Err(Error::Endpoint(secret::address(endpoint))),
        }
    };
    arguments.endpoints.iter().map(remote).collect()
}

/// Discovers the members through DNS SRV records. With `--trusted-ca-file`, skips members whose certificates fail
/// verification.
async fn discover(arguments: &Gateway, domain: &str) -> Result<Vec<Remote>, Error> {
    let name = arguments.discovery_srv_name.as_deref().unwrap_or_default();
    let (found, mut reasons) = crate::srv::members(domain, name, arguments.insecure_discovery).await;
    let mut targets: Vec<_> = found.into_iter().map(|(_, target)| target).collect();
    if let Some(ca_file) = &arguments.trusted_ca_file {
        let dial = Dialer::new(Connector::new(Settings {
            ca_file: Some(ca_file.clone()),
            server_name: Some(domain.to_owned()),
            ..Settings::default()
        })?);
        let mut verified = Vec::new();
        for target in targets {
            let address = format!("{}:{}", target.host, target.port);
            let opened = tokio::time::timeout(CONNECT_TIMEOUT, open(&dial, &address, true)).await;
            match opened.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut))) {
                Ok(_) => verified.push(target),
                Err(error) => {
                    tracing::warn!(host = target.host, %error, "skipped a member that failed TLS verification");
                    reasons.push(format!("{}: {error}", target.host));
                }
            }
        }
        targets = verified;
    }
    if targets.is_empty() {
        return Err(Error::NoMember(reasons.join("; ")));
    }
    Ok(targets
        .into_iter()
        .map(|target| Remote {
            address: format!("{}:{}", target.host, target.port),
            priority: target.priority,
            weight: target.weight,
            failed_at: Mutex::default(),
        })
        .collect())
}

/// Connects to `HOST:PORT`.
async fn open(dial: &Dialer, address: &str, uses_tls: bool) -> io::Result<Stream> {
    Ok(dial.connect(&Address::parse(address, uses_tls)?).await?)
}

fn is_own_address(address: SocketAddr, local_addr: SocketAddr) -> bool {
    address.port() == local_addr.port()
        && (address.ip() == local_addr.ip() || local_addr.ip().is_unspecified() && address.ip().is_loopback())
}

fn max_connections() -> usize {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    let permits = files.saturating_sub(RESERVED_FILES).max(2) / 2;
    usize::try_from(permits).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wildcard_address_listens_dual_stack() {
        let has_ipv6 = TcpListener::bind("[::1]:0").await.is_ok();
        let local_addr = bind("0.0.0.0:0").await.unwrap().local_addr().unwrap();
        assert!(local_addr.is_ipv6() || !has_ipv6);
        assert!(is_own_address(SocketAddr::from(([127, 0, 0, 1], local_addr.port())), local_addr));
    }

    #[tokio::test]
    async fn credentials_are_stripped_from_endpoints_and_errors() {
        let parse = async |endpoint: &str| {
            let arguments = Gateway {
                listen_addr: String::new(),
                endpoints: vec![endpoint.to_owned()],
                discovery_srv: None,
                discovery_srv_name: None,
                insecure_discovery: false,
                trusted_ca_file: None,
                retry_delay: Duration::ZERO,
            };
            remotes(&arguments).await.map(|mut remotes| remotes.remove(0).address).map_err(|error| error.to_string())
        };
        assert_eq!(parse("http://me:hunter2@a.test:1").await.as_deref(), Ok("a.test:1"));
        let last_error = "--endpoints has \"***@a.test\", which is not HOST:PORT".to_owned();
        assert_eq!(parse("me:hunter2@a.test").await, Err(last_error));
    }

    fn members(remotes: &[(u16, u16)]) -> Balancer {
        let remotes = remotes.iter().enumerate().map(|(number, &(priority, weight))| Remote {
            address: number.to_string(),
            priority,
            weight,
            failed_at: Mutex::default(),
        });
        Balancer { remotes: remotes.collect(), retry_delay: Duration::from_secs(60), round_robin: AtomicUsize::new(0) }
    }

    #[tokio::test]
    async fn pick_is_round_robin_and_falls_back_to_next_priority() {
        let members = members(&[(1, 0), (0, 0), (0, 0)]);
        let pick = || members.pick(Instant::now()).unwrap().address.as_str();
        assert_eq!([pick(), pick(), pick(), pick()], ["1", "2", "1", "2"]);
        for first in &members.remotes[1..] {
            *first.failed_at.lock() = Some(Instant::now());
        }
        assert_eq!(pick(), "0");
    }

    /// In a rolling restart, every member refuses a connection within a short time.
    #[tokio::test]
    async fn pick_retries_each_member_once_oldest_failure_first() {
        let members = members(&[(0, 0), (0, 0), (0, 0)]);
        let started = Instant::now();
        for (number, seconds) in [(1, 30), (0, 20), (2, 10)] {
            *members.remotes[number].failed_at.lock() = started.checked_sub(Duration::from_secs(seconds));
        }
        for expected in ["1", "0", "2"] {
            let picked = members.pick(started).unwrap();
            assert_eq!(picked.address, expected);
            *picked.failed_at.lock() = Some(started);
        }
        assert!(members.pick(started).is_none());
    }

    #[tokio::test]
    async fn pick_honours_srv_weights() {
        let members = members(&[(0, 0), (0, 5)]);
        assert!((0..20).all(|_| members.pick(Instant::now()).unwrap().address == "1"));
    }
}
