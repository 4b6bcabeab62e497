//! Addresses of the other members. When a member's peer URLs change, existing connections to it stay open, and new ones
//! also try its former URLs: it listens there until it restarts.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::TryFutureExt;
use parking_lot::Mutex;
use quorate_telemetry::throttle::Throttle;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::{self, Dialer, Resolution};
use tokio::sync::watch;

use super::activity_log::log_unhealthy;
use super::connections::{Connections, Tracked};
use super::locate::Origin;
use super::{DEFAULT_PEER_PORT, Traffic};

/// Peer URLs by member ID, from the newest membership that this member knows.
#[derive(Clone, Default)]
pub struct Addresses(Arc<Mutex<HashMap<u64, PeerUrls>>>);

#[derive(Default)]
struct PeerUrls {
    current: Vec<String>,
    /// The peer URLs before the last update. The member listens there until it restarts with the new ones.
    former: Vec<String>,
    /// The URL at which the member was found after a failed or slow probe.
    preferred: Option<String>,
    warnings: Throttle,
    route: Arc<Route>,
}

/// How a member is currently reached.
#[derive(Default)]
pub struct Route {
    pub connections: Arc<Connections>,
    /// The sender of the member's last probe.
    pub origin: watch::Sender<Option<Origin>>,
    /// The member's address while its DNS record is stale.
    pub source_ip: Mutex<Option<IpAddr>>,
    /// This process's address on its last connection to the member.
    pub local_ip: Mutex<Option<IpAddr>>,
    /// The traffic that uses the reserve connection.
    pub on_reserve: Mutex<Vec<Traffic>>,
    /// Whether the last probe of the connection for forwarded requests has failed.
    pub has_forward_failed: AtomicBool,
}

impl Addresses {
    pub fn update(&self, members: &HashMap<u64, &[String]>) {
        let mut known = self.0.lock();
        known.retain(|id, _| members.contains_key(id));
        for (id, urls) in members {
            let known = known.entry(*id).or_default();
            if known.current != *urls {
                known.former = std::mem::replace(&mut known.current, urls.to_vec());
            }
        }
    }

    /// Returns a temporary route for an unknown ID.
    pub fn route(&self, member: u64) -> Arc<Route> {
        self.0.lock().get(&member).map(|known| known.route.clone()).unwrap_or_default()
    }

    pub fn members(&self) -> Vec<u64> {
        self.0.lock().keys().copied().collect()
    }

    /// Returns the member's current peer URLs, the preferred one first, then its former ones. Empty for an unknown ID.
    pub fn urls(&self, member: u64) -> Vec<String> {
        let known = self.0.lock();
        let Some(known) = known.get(&member) else { return Vec::new() };
        let former = known.former.iter().filter(|url| !known.current.contains(url));
        let mut current = Vec::from_iter(&known.current);
        current.sort_by_key(|url| Some(*url) != known.preferred.as_ref());
        current.into_iter().chain(former).cloned().collect()
    }

    pub fn current_urls(&self, member: u64) -> Vec<String> {
        self.0.lock().get(&member).map(|known| known.current.clone()).unwrap_or_default()
    }

    pub fn prefer(&self, member: u64, url: String) {
        self.0.lock().entry(member).and_modify(|known| known.preferred = Some(url));
    }

    /// Records the result of a connection attempt. Failures are logged with a rate limit.
    fn record_attempt(&self, member: u64, outcome: Result<(), &io::Error>) {
        let mut known = self.0.lock();
        let Some(known) = known.get_mut(&member) else { return };
        match outcome {
            Ok(()) => known.warnings.reset(),
            Err(error) if known.warnings.allows() => log_unhealthy(member, error),
            Err(_) => {}
        }
    }
}

/// Connector to one member.
#[derive(Clone)]
pub struct PeerConnector {
    pub target: u64,
    /// Peer URLs to use until the member appears in the membership.
    pub fallback_urls: Vec<String>,
    pub addresses: Addresses,
    pub dial: Dialer,
    /// Connect timeout per URL.
    pub timeout: Duration,
}

impl PeerConnector {
    pub fn urls(&self) -> Vec<String> {
        let known = self.addresses.urls(self.target);
        if known.is_empty() { self.fallback_urls.clone() } else { known }
    }

    pub async fn connect(&self) -> io::Result<Tracked<dial::Stream>> {
        let route = self.addresses.route(self.target);
        let resolution = route.source_ip.lock().map_or(Resolution::LastKnown, Resolution::Fixed);
        let dial = self.dial.clone().with_resolution(resolution);
        let connecting = self.try_urls(&dial).inspect_ok(|stream| *route.local_ip.lock() = stream.local_ip);
        route.connections.track(connecting).await
    }

    /// Tries the peer's URLs in order, and returns the first connection that succeeds.
    async fn try_urls(&self, dial: &Dialer) -> io::Result<dial::Stream> {
        let urls = self.urls();
        let mut failure = io::Error::new(io::ErrorKind::AddrNotAvailable, "the member has no peer URL");
        // Report only the first URL's error, because the others are fallbacks.
        for (at, url) in urls.iter().enumerate() {
            match self.connect_to(dial, url).await {
                Ok(stream) => {
                    self.addresses.record_attempt(self.target, Ok(()));
                    return Ok(stream);
                }
                Err(error) if at == 0 => failure = io::Error::new(error.kind(), format!("{url}: {error}")),
                Err(_) => {}
            }
        }
        self.addresses.record_attempt(self.target, Err(&failure));
        Err(failure)
    }

    async fn connect_to(&self, dial: &Dialer, url: &str) -> io::Result<dial::Stream> {
        let address = Address::parse(url, false)?.with_default_port(DEFAULT_PEER_PORT);
        dial.connect_within(&address, self.timeout).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn update(addresses: &Addresses, urls: &[String]) {
        addresses.update(&HashMap::from([(1, urls)]));
    }

    #[tokio::test]
    async fn connector_falls_back_to_previous_peer_url() {
        let listener = async || {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            (listener, url)
        };
        let ((former, former_url), (unused, url)) = (listener().await, listener().await);
        drop(unused);
        let addresses = Addresses::default();
        let peer_connector = PeerConnector {
            target: 1,
            fallback_urls: vec![former_url.clone()],
            addresses: addresses.clone(),
            dial: Dialer::default(),
            timeout: Duration::from_secs(10),
        };
        peer_connector.connect().await.unwrap();
        update(&addresses, std::slice::from_ref(&former_url));
        update(&addresses, std::slice::from_ref(&url));
        assert_eq!(addresses.urls(1), [url.clone(), former_url]);
        peer_connector.connect().await.unwrap();

        drop(former);
        let refused = peer_connector.connect().await.err().unwrap();
        assert!(refused.to_string().starts_with(&url), "{refused}");
        let _now = TcpListener::bind(url.trim_start_matches("http://")).await.unwrap();
        peer_connector.connect().await.unwrap();
    }
}
