//! Host name lookups. A lookup blocks a thread and can't be cancelled, so callers share them, and a result
//! is kept even if they have all stopped waiting.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

/// How long [`Resolver::last_known`] reuses a result, so that redials don't flood the name server.
const REUSE_PERIOD: Duration = Duration::from_millis(250);
/// How long a lookup may take before [`Resolver::last_known`] returns the previous addresses.
const SLOW_LOOKUP: Duration = Duration::from_millis(50);
/// While no address is known, a second lookup may begin after this. libc repeats a lost query only after 5 s.
const SECOND_LOOKUP_DELAY: Duration = Duration::from_millis(500);
/// At this many names, those without a running lookup are forgotten.
const MAX_NAMES: usize = 1024;

pub static SYSTEM: Resolver = Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect()));

/// Returns addresses with port 0. Unlike an `IpAddr`, they keep the zone of a link-local address.
type Query = fn(&str) -> io::Result<Vec<SocketAddr>>;

pub struct Resolver {
    query: Query,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

#[derive(Default)]
struct Name {
    /// The name server's last response.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    /// At most two.
    threads: u8,
    running_since: Option<Instant>,
    finished: Option<Instant>,
}

impl Resolver {
    const fn new(query: Query) -> Self {
        Self { query, names: Mutex::new(BTreeMap::new()) }
    }

    /// Returns the result of a lookup that ends after this call.
    pub async fn current(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let mut name = self.refresh(host, Duration::ZERO);
        let before = name.borrow().finished;
        let is_done = |name: &Name| name.running_since.is_none() || name.finished != before;
        name.wait_for(is_done).await.map_err(io::Error::other)?.result()
    }

    /// Like [`Self::current`], but returns the previous addresses if the name server is slow or unavailable.
    pub async fn last_known(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let mut name = self.refresh(host, REUSE_PERIOD);
        let running_since = name.borrow().running_since;
        if let Some(since) = running_since {
            let is_known = !name.borrow().addresses.is_empty();
            let timeout = if is_known { SLOW_LOOKUP.saturating_sub(since.elapsed()) } else { Duration::MAX };
            let _ = tokio::time::timeout(timeout, name.wait_for(|name| name.running_since != running_since)).await;
        }
        let name = name.borrow();
        if name.addresses.is_empty() { name.result() } else { Ok(name.addresses.clone()) }
    }

    /// Describes the host's lookup if it has failed or is slow.
    pub fn problem(&self, host: &str) -> Option<String> {
        let names = self.names.lock();
        let name = names.get(host)?.borrow();
        if name.running_since.is_some_and(|since| since.elapsed() >= SLOW_LOOKUP) {
            return Some(format!("the DNS lookup of {host} has no response yet"));
        }
        name.error.is_some().then(|| format!("the DNS lookup of {host} has failed"))
    }

    /// Starts a lookup, unless one is running or has finished within `max_age`.
    fn refresh(&self, host: &str, max_age: Duration) -> watch::Receiver<Name> {
        let mut names = self.names.lock();
        if names.len() >= MAX_NAMES {
            names.retain(|_, name| name.borrow().running_since.is_some());
        }
        let name = names.entry(host.to_owned()).or_default();
        if name.borrow().is_due(max_age) {
            name.send_modify(|name| {
                name.threads += 1;
                name.running_since.get_or_insert_with(Instant::now);
            });
            let (query, host, shared) = (self.query, host.to_owned(), name.clone());
            // The runtime's shutdown would wait for a thread of its blocking pool.
            let spawned = std::thread::Builder::new().name("dns".to_owned()).spawn(move || {
                let result = query(&host);
                shared.send_modify(|name| name.finish(result));
            });
            if let Err(error) = spawned {
                name.send_modify(|name| name.finish(Err(error)));
            }
        }
        name.subscribe()
    }
}

impl Name {
    fn is_due(&self, max_age: Duration) -> bool {
        self.threads < 2
            && match self.running_since {
                Some(since) => self.addresses.is_empty() && since.elapsed() >= SECOND_LOOKUP_DELAY,
                None => self.finished.is_none_or(|at| at.elapsed() >= max_age),
            }
    }

    fn finish(&mut self, result: io::Result<Vec<SocketAddr>>) {
        (self.running_since, self.finished) = (None, Some(Instant::now()));
        self.threads -= 1;
        self.error = result.as_ref().err().map(ToString::to_string);
        if self.error.as_deref().is_none_or(is_unknown_host) {
            self.addresses = result.unwrap_or_default();
        }
    }

    fn result(&self) -> io::Result<Vec<SocketAddr>> {
        self.error.clone().map_or_else(|| Ok(self.addresses.clone()), |error| Err(io::Error::other(error)))
    }
}

/// Recognizes `EAI_NONAME` and `EAI_NODATA`. The standard library exposes only their messages.
fn is_unknown_host(error: &str) -> bool {
    error.ends_with("not known") || error.ends_with("No address associated with hostname")
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicU8, Ordering};

    use futures::FutureExt;

    use super::*;

    fn addresses(last: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, last], 0).into()]
    }

    #[tokio::test]
    async fn slow_lookup_is_shared_and_outlives_its_callers() {
        static QUERIES: AtomicU8 = AtomicU8::new(1);
        static RESPONSE: Barrier = Barrier::new(2);
        let resolver = Resolver::new(|_| {
            let number = QUERIES.fetch_add(1, Ordering::Relaxed);
            RESPONSE.wait();
            Ok(addresses(number))
        });
        for _ in 0..20 {
            assert!(resolver.last_known("a").now_or_never().is_none());
        }
        RESPONSE.wait();
        assert_eq!(resolver.last_known("a").await.unwrap(), addresses(1));

        let mut current = std::pin::pin!(resolver.current("a"));
        assert!((&mut current).now_or_never().is_none());
        assert_eq!(resolver.last_known("a").await.unwrap(), addresses(1));
        assert_eq!(resolver.problem("a").unwrap(), "the DNS lookup of a has no response yet");
        RESPONSE.wait();
        assert_eq!(current.await.unwrap(), addresses(2));
        assert_eq!(resolver.last_known("a").await.unwrap(), addresses(2));
    }

    #[tokio::test]
    async fn addresses_outlast_dns_outage_but_not_deleted_record() {
        let mut resolver = Resolver::new(|_| Ok(addresses(1)));
        resolver.current("a").await.unwrap();
        resolver.query = |_| Err(io::Error::other("Temporary failure in name resolution"));
        assert!(resolver.current("a").await.is_err());
        assert_eq!(resolver.last_known("a").await.unwrap(), addresses(1));
        resolver.query = |_| Err(io::Error::other("Name or service not known"));
        assert!(resolver.current("a").await.is_err());
        assert!(resolver.last_known("a").await.is_err());
    }

    #[test]
    fn lost_first_query_is_repeated_once() {
        let late = || Name { threads: 1, running_since: Some(Instant::now() - SECOND_LOOKUP_DELAY), ..Name::default() };
        let names = [late(), Name { threads: 2, ..late() }, Name { addresses: addresses(1), ..late() }];
        assert_eq!(names.map(|name| name.is_due(Duration::ZERO)), [true, false, false]);
    }
}
