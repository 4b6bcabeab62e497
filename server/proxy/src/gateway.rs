//! `etcd gateway start`: forwards TCP connections to the members of a cluster. The gateway doesn't terminate TLS: clients
//! and members see each other's certificates.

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
const CONNECT: Duration = Duration::from_secs(5);
/// File descriptors reserved for other uses. Each forwarded connection needs two of the rest.
const RESERVED_FILES: u64 = 50;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot listen on --listen-addr={address}")]
    Listen { address: String, source: io::Error },
    #[error("--endpoints has {0:?}, which is not HOST:PORT")]
    Endpoint(String),
    #[error("--endpoints has {0}, the address that the gateway itself listens on: it would forward connections to itself")]
    Loop(String),
    #[error("no usable member was discovered: {0}")]
    NoMember(String),
    #[error("--trusted-ca-file can't be used")]
    Authorities(#[from] quorate_tls::Error),
}

#[derive(Debug)]
struct Remote {
    address: String,
    /// SRV priority: a member is used only while all members with lower values are unavailable.
    priority: u16,
    weight: u16,
    /// Time of the last connection attempt, if it failed.
    refused: Mutex<Option<Instant>>,
}

/// Serves until the process exits.
pub async fn run(arguments: Gateway) -> Result<(), Error> {
    let remotes = remotes(&arguments).await?;
    let failed = |source| Error::Listen { address: arguments.listen_addr.clone(), source };
    let socket = bind(&arguments.listen_addr).await.map_err(failed)?;
    let own = socket.local_addr().map_err(failed)?;
    for remote in &remotes {
        // An address that can't be resolved at the start may become resolvable later.
        let addresses = tokio::net::lookup_host(&remote.address).await.into_iter().flatten();
        if addresses.into_iter().any(|address| is_same(address, own)) {
            return Err(Error::Loop(remote.address.clone()));
        }
    }
    let endpoints: Vec<&str> = remotes.iter().map(|remote| remote.address.as_str()).collect();
    tracing::info!(?endpoints, address = %own, "ready to proxy client requests");
    quorate_member::notify::ready();
    let gateway = Arc::new(Members { remotes, retry_delay: arguments.retry_delay, turn: AtomicUsize::new(0) });
    let places = Arc::new(Semaphore::new(connections()));
    while let Ok(place) = places.clone().acquire_owned().await {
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
            drop(place);
        });
    }
    Ok(())
}

/// Resolves `address`, and listens on the first result that can be bound.
async fn bind(address: &str) -> io::Result<TcpListener> {
    let mut refusal = io::Error::from(io::ErrorKind::NotFound);
    for address in tokio::net::lookup_host(address).await? {
        match listen::bind(address, false) {
            Ok(socket) => return Ok(socket),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

async fn forward(mut client: TcpStream, from: SocketAddr, gateway: &Members) {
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

struct Members {
    remotes: Vec<Remote>,
    /// How long a member stays deactivated after a failed connection.
    retry_delay: Duration,
    turn: AtomicUsize,
}

impl Members {
    /// Connects to a member. Returns `None` if all attempts fail.
    async fn connect(&self) -> Option<Stream> {
        let (begun, dial) = (Instant::now(), Dialer::default());
        while let Some(remote) = self.pick(begun) {
            let connected = tokio::time::timeout(CONNECT, open(&dial, &remote.address, false)).await;
            *remote.refused.lock() = (!matches!(connected, Ok(Ok(_)))).then(Instant::now);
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

    /// Picks an active member with the lowest priority value: at random by weight, or round-robin if all weights are 0.
    /// If none is active, picks the one that failed longest ago, because it may have restarted. Skips members that have
    /// failed since `begun`.
    fn pick(&self, begun: Instant) -> Option<&Remote> {
        let refused = |remote: &Remote| *remote.refused.lock();
        let is_there = |remote: &&Remote| {
            refused(remote).is_none_or(|refused| refused < begun && refused.elapsed() >= self.retry_delay)
        };
        let Some(first) = self.remotes.iter().filter(is_there).map(|remote| remote.priority).min() else {
            let left = self.remotes.iter().filter(|remote| refused(remote).is_some_and(|refused| refused < begun));
            return left.min_by_key(|remote| refused(remote));
        };
        let chosen: Vec<&Remote> =
            self.remotes.iter().filter(|remote| remote.priority == first).filter(is_there).collect();
        let weight: u32 = chosen.iter().map(|remote| u32::from(remote.weight)).sum();
        if weight == 0 {
            return chosen.get(self.turn.fetch_add(1, Ordering::Relaxed) % chosen.len().max(1)).copied();
        }
        let mut left = rand::rng().random_range(0..weight);
        chosen.into_iter().find(|remote| {
            let own = u32::from(remote.weight);
            let hit = left < own;
            left = left.saturating_sub(own);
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
                Ok(Remote { address: address.to_owned(), priority: 0, weight: 0, refused: Mutex::default() })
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
    let services = quorate_dns::lookup_srv("etcd-client", name, domain).await;
    let mut reasons = Vec::new();
    let mut targets = Vec::new();
    for (is_secured, (_, found)) in [(true, services.tls), (false, services.plain)] {
        match found {
            Ok(_) if !is_secured && !arguments.insecure_discovery => {
                reasons.push("members without TLS are skipped, see --insecure-discovery".to_owned());
            }
            Ok(found) => targets.extend(found),
            Err(error) => reasons.push(error.to_string()),
        }
    }
    if let Some(authorities) = &arguments.trusted_ca_file {
        let dial = Dialer::new(Connector::new(Settings {
            ca_file: Some(authorities.clone()),
            server_name: Some(domain.to_owned()),
            ..Settings::default()
        })?);
        let mut verified = Vec::new();
        for target in targets {
            let address = format!("{}:{}", target.host, target.port);
            let opened = tokio::time::timeout(CONNECT, open(&dial, &address, true)).await;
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
            refused: Mutex::default(),
        })
        .collect())
}

/// Connects to `HOST:PORT`.
async fn open(dial: &Dialer, address: &str, is_secured: bool) -> io::Result<Stream> {
    Ok(dial.connect(&Address::parse(address, is_secured)?).await?)
}

fn is_same(address: SocketAddr, own: SocketAddr) -> bool {
    address.port() == own.port()
        && (address.ip() == own.ip() || own.ip().is_unspecified() && address.ip().is_loopback())
}

fn connections() -> usize {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    let places = files.saturating_sub(RESERVED_FILES).max(2) / 2;
    usize::try_from(places).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wildcard_address_listens_dual_stack() {
        let has_ipv6 = TcpListener::bind("[::1]:0").await.is_ok();
        let own = bind("0.0.0.0:0").await.unwrap().local_addr().unwrap();
        assert!(own.is_ipv6() || !has_ipv6);
        assert!(is_same(SocketAddr::from(([127, 0, 0, 1], own.port())), own));
    }

    #[tokio::test]
    async fn credentials_are_stripped_from_endpoints_and_errors() {
        let of = async |endpoint: &str| {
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
        assert_eq!(of("http://me:hunter2@a.test:1").await.as_deref(), Ok("a.test:1"));
        let refusal = "--endpoints has \"***@a.test\", which is not HOST:PORT".to_owned();
        assert_eq!(of("me:hunter2@a.test").await, Err(refusal));
    }

    fn members(remotes: &[(u16, u16)]) -> Members {
        let remotes = remotes.iter().enumerate().map(|(number, &(priority, weight))| Remote {
            address: number.to_string(),
            priority,
            weight,
            refused: Mutex::default(),
        });
        Members { remotes: remotes.collect(), retry_delay: Duration::from_secs(60), turn: AtomicUsize::new(0) }
    }

    #[tokio::test]
    async fn pick_is_round_robin_and_falls_back_to_next_priority() {
        let members = members(&[(1, 0), (0, 0), (0, 0)]);
        let pick = || members.pick(Instant::now()).unwrap().address.as_str();
        assert_eq!([pick(), pick(), pick(), pick()], ["1", "2", "1", "2"]);
        for first in &members.remotes[1..] {
            *first.refused.lock() = Some(Instant::now());
        }
        assert_eq!(pick(), "0");
    }

    /// In a rolling restart, every member refuses a connection within a short time.
    #[tokio::test]
    async fn pick_retries_each_member_once_oldest_failure_first() {
        let members = members(&[(0, 0), (0, 0), (0, 0)]);
        let begun = Instant::now();
        for (number, seconds) in [(1, 30), (0, 20), (2, 10)] {
            *members.remotes[number].refused.lock() = begun.checked_sub(Duration::from_secs(seconds));
        }
        for expected in ["1", "0", "2"] {
            let picked = members.pick(begun).unwrap();
            assert_eq!(picked.address, expected);
            *picked.refused.lock() = Some(begun);
        }
        assert!(members.pick(begun).is_none());
    }

    #[tokio::test]
    async fn pick_honours_srv_weights() {
        let members = members(&[(0, 0), (0, 5)]);
        assert!((0..20).all(|_| members.pick(Instant::now()).unwrap().address == "1"));
    }
}
