//! Addresses of the other members. When a member's peer URLs change, existing connections to it stay open, and new ones also try its
//! former URLs: it listens there until it restarts.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::{self, Dialer};

use super::DEFAULT_PEER_PORT;

/// Minimum interval between warnings about the same unreachable peer.
const SILENCE: Duration = Duration::from_secs(30);

/// Peer URLs by member ID, from the newest membership that this member knows.
#[derive(Clone, Default)]
pub struct Addresses(Arc<Mutex<HashMap<u64, Known>>>);

#[derive(Default)]
struct Known {
    current: Vec<String>,
    /// The URLs before the last change. The member may be started there again.
    former: Vec<String>,
    /// When the peer was last logged as unreachable.
    missed: Option<Instant>,
}

impl Addresses {
    pub fn renew(&self, members: &HashMap<u64, &[String]>) {
        let mut known = self.0.lock();
        known.retain(|id, _| members.contains_key(id));
        for (id, urls) in members {
            let known = known.entry(*id).or_default();
            if known.current != *urls {
                known.former = std::mem::replace(&mut known.current, urls.to_vec());
            }
        }
    }

    pub fn members(&self) -> Vec<u64> {
        self.0.lock().keys().copied().collect()
    }

    /// Returns the member's URLs, the most likely first. Returns no URL if the ID isn't a member's.
    pub fn of(&self, member: u64) -> Vec<String> {
        let known = self.0.lock();
        let Some(known) = known.get(&member) else { return Vec::new() };
        let former = known.former.iter().filter(|url| !known.current.contains(url));
        known.current.iter().chain(former).cloned().collect()
    }

    /// Records the result of a connection attempt. Failures are logged with a rate limit.
    fn note(&self, member: u64, outcome: Result<(), &io::Error>) {
        let mut known = self.0.lock();
        let Some(known) = known.get_mut(&member) else { return };
        match outcome {
            Ok(()) => known.missed = None,
            Err(_) if known.missed.is_some_and(|missed| missed.elapsed() < SILENCE) => {}
            Err(error) => {
                known.missed = Some(Instant::now());
                tracing::warn!("remote-peer-id" = format!("{member:x}"), %error, "prober detected unhealthy status");
            }
        }
    }
}

/// Connector to one member.
#[derive(Clone)]
pub struct Way {
    pub target: u64,
    /// URLs to use until a membership contains the member.
    pub given: Vec<String>,
    pub addresses: Addresses,
    pub dial: Dialer,
    /// Connect timeout per URL.
    pub patience: Duration,
}

impl Way {
    pub fn urls(&self) -> Vec<String> {
        let known = self.addresses.of(self.target);
        if known.is_empty() { self.given.clone() } else { known }
    }

    /// Tries the peer's URLs in order, and returns the first connection that succeeds.
    pub async fn connect(&self) -> io::Result<dial::Stream> {
        let urls = self.urls();
        let mut failure = io::Error::new(io::ErrorKind::AddrNotAvailable, "the member has no peer URL");
        // Returns only the first address's error, because that address is the most likely one.
        for (at, url) in urls.iter().enumerate() {
            match self.connect_to(url).await {
                Ok(stream) => {
                    self.addresses.note(self.target, Ok(()));
                    return Ok(stream);
                }
                Err(error) if at == 0 => failure = io::Error::new(error.kind(), format!("{url}: {error}")),
                Err(_) => {}
            }
        }
        self.addresses.note(self.target, Err(&failure));
        Err(failure)
    }

    async fn connect_to(&self, url: &str) -> io::Result<dial::Stream> {
        let address = Address::parse(url, false)?.with_default_port(DEFAULT_PEER_PORT);
        match tokio::time::timeout(self.patience, self.dial.connect(&address)).await {
            Ok(connected) => Ok(connected?),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn renew(addresses: &Addresses, urls: &[String]) {
        addresses.renew(&HashMap::from([(1, urls)]));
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
        let way = Way {
            target: 1,
            given: vec![former_url.clone()],
            addresses: addresses.clone(),
            dial: Dialer::default(),
            patience: Duration::from_secs(10),
        };
        way.connect().await.unwrap();
        renew(&addresses, std::slice::from_ref(&former_url));
        renew(&addresses, std::slice::from_ref(&url));
        assert_eq!(addresses.of(1), [url.clone(), former_url]);
        way.connect().await.unwrap();

        drop(former);
        let refused = way.connect().await.err().unwrap();
        assert!(refused.to_string().starts_with(&url), "{refused}");
        let _now = TcpListener::bind(url.trim_start_matches("http://")).await.unwrap();
        way.connect().await.unwrap();
    }
}
