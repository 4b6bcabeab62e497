//! Finds a peer that has restarted at another IP address, even while its DNS record is stale.
//!
//! A probe names the process that sent it. If no process of that member responds at its peer URLs, their host names
//! resolve to the probe's source address instead. TLS still verifies the names.
//!
//! The sender may be running on a copy of the member's data directory, which nothing can rule out. So it must opt in,
//! and a process that responds at the URL takes precedence. Replacement requests are verified without this fallback.

use std::net::IpAddr;
use std::time::Duration;

use quorate_member::process_id::ProcessId;
use quorate_proto::peer::ProbeRequest;
use quorate_tls::net::dial::Resolution;
use tonic::metadata::MetadataMap;

use super::Transport;
use super::addresses::Route;
use crate::headers::{PROCESS_HEADER, parse_header};

/// The sender's `--initial-advertise-peer-urls`, if it has `--unsafe-advertise-source-address`.
const ADVERTISED_HEADER: &str = "x-quorate-advertised";
/// The source address as the sender sees it. Behind a proxy, the receiver sees the proxy's.
const LOCAL_IP_HEADER: &str = "x-quorate-local-ip";

/// The sender of a probe.
#[derive(Clone)]
pub struct Origin {
    nonce: u64,
    ip: IpAddr,
    /// The address that the process reports, once it has connected.
    local_ip: Option<IpAddr>,
    /// The member's peer URLs that the process advertises.
    urls: Vec<String>,
}

/// What is known about the processes of one member.
#[derive(Default)]
struct Processes {
    /// The process that connections lead to.
    current: Option<Origin>,
    /// Whether it has responded at a peer URL.
    is_at_url: bool,
    /// The nonce of a process that ran while another one served the peer URLs.
    duplicate: Option<u64>,
}

impl Processes {
    fn is_known(&self, origin: &Origin) -> bool {
        let is_current = self.current.as_ref().is_some_and(|current| current.nonce == origin.nonce);
        is_current && self.is_at_url || self.duplicate == Some(origin.nonce)
    }

    /// Records the nonce found at the peer URLs, or `None` if `origin` has responded only at its source address.
    /// Returns whether open connections may lead to another host.
    fn record(&mut self, origin: Origin, at_url: Option<u64>) -> bool {
        let (nonce, ip) = (at_url.unwrap_or(origin.nonce), origin.ip);
        let former = self.current.take_if(|current| current.nonce != nonce);
        self.is_at_url = at_url.is_some();
        if nonce != origin.nonce {
            self.duplicate = Some(origin.nonce);
            return former.is_some();
        }
        self.current = Some(origin);
        former.is_some_and(|former| former.ip != ip)
    }
}

impl Transport {
    pub(super) fn probe_request(&self, target: u64) -> tonic::Request<ProbeRequest> {
        let mut request = self.request(target, ProbeRequest {});
        request.metadata_mut().insert(PROCESS_HEADER, self.process_id.nonce.into());
        for url in self.advertised_urls.iter().filter_map(|url| url.parse().ok()) {
            request.metadata_mut().append(ADVERTISED_HEADER, url);
        }
        if let Some(ip) = self.addresses.route(target).local_ip.lock().and_then(|ip| ip.to_string().parse().ok()) {
            request.metadata_mut().insert(LOCAL_IP_HEADER, ip);
        }
        request
    }

    /// Records a probe of member `from` with the source address `ip`.
    pub(crate) fn on_probe(&self, from: u64, ip: IpAddr, headers: &MetadataMap) {
        let Some(nonce) = parse_header(headers, PROCESS_HEADER) else {
            return;
        };
        let local_ip = parse_header(headers, LOCAL_IP_HEADER);
        let mut urls = self.urls(from);
        urls.retain(|url| headers.get_all(ADVERTISED_HEADER).iter().any(|advertised| advertised == url));
        self.addresses.route(from).origin.send_replace(Some(Origin { nonce, ip, local_ip, urls }));
    }

    /// Returns whether a member runs elsewhere than its peer URLs resolve to.
    pub(crate) fn has_stale_dns(&self, member: u64) -> bool {
        self.addresses.route(member).source_ip.lock().is_some()
    }

    /// Locates each new process of a peer. Never returns.
    pub(super) async fn follow_restarts(&self, target: u64, route: &Route) {
        let (mut origins, mut processes) = (route.origin.subscribe(), Processes::default());
        loop {
            let origin = origins.borrow_and_update().clone();
            if let Some(origin) = origin.filter(|origin| !processes.is_known(origin)) {
                self.locate(target, origin, route, &mut processes).await;
            }
            // Without probes, the source address may belong to another process by now.
            while tokio::time::timeout(3 * self.timing.inactivity, origins.changed()).await.is_err() {
                *route.source_ip.lock() = None;
            }
        }
    }

    async fn locate(&self, target: u64, origin: Origin, route: &Route, processes: &mut Processes) {
        // Once the source address has connections, the next check waits longer.
        let has_lost_contact = processes.current.is_some() && !route.connections.any_established();
        let timeout = if has_lost_contact { self.timing.ping } else { self.timing.connect };
        let at_url = self.fetch_nonce(target, &self.urls(target), Resolution::LastKnown, timeout).await;
        // The first probes lack the local address.
        let mut origin = route.origin.borrow().clone().filter(|later| later.nonce == origin.nonce).unwrap_or(origin);
        if at_url.is_none() {
            let Some(ip) = self.find_source(target, &origin).await else { return };
            origin.ip = ip;
        }
        let source_ip = at_url.is_none().then_some(origin.ip);
        let before = std::mem::replace(&mut *route.source_ip.lock(), source_ip);
        if source_ip.is_some() && source_ip != before {
            tracing::warn!(
                remote_peer_id = format!("{target:x}"),
                address = %origin.ip,
                "dialing remote peer at its source address; its DNS record may be stale"
            );
        }
        // A host that has vanished resets no connections, and their pings take seconds to time out.
        if processes.record(origin, at_url) {
            route.connections.abort();
        }
    }

    /// Returns the source address at which the sender of a probe responds.
    async fn find_source(&self, target: u64, origin: &Origin) -> Option<IpAddr> {
        let check = async |ip| {
            let nonce = self.fetch_nonce(target, &origin.urls, Resolution::Fixed(ip), self.timing.connect).await;
            (nonce == Some(origin.nonce)).then_some(ip)
        };
        match check(origin.ip).await {
            None => check(origin.local_ip.filter(|ip| *ip != origin.ip)?).await,
            found => found,
        }
    }

    /// Returns the nonce of the member's process at `urls`.
    async fn fetch_nonce(
        &self,
        member_id: u64,
        urls: &[String],
        resolution: Resolution,
        timeout: Duration,
    ) -> Option<u64> {
        let dial = self.dial.clone().with_resolution(resolution);
        let mut found = ProcessId::fetch_all(&dial, urls, timeout).await.into_iter();
        Some(found.find(|found| (found.cluster_id, found.member_id) == (self.identity.cluster_id, member_id))?.nonce)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::testing::{PEER_ID, TEST_TIMEOUT, transport};

    #[test]
    fn connections_are_aborted_only_if_member_has_changed_hosts() {
        let origin = |nonce, host| Origin { nonce, ip: [127, 0, 0, host].into(), local_ip: None, urls: Vec::new() };
        let mut processes = Processes::default();
        for (case, origin, at_url, aborts) in [
            ("first contact", origin(1, 1), Some(1), false),
            ("restart", origin(2, 1), Some(2), false),
            ("copy of a running member", origin(3, 2), Some(2), false),
            ("stale record", origin(4, 3), None, true),
            ("updated record", origin(4, 3), Some(4), false),
            ("copy of a stopped member", origin(5, 4), None, true),
            ("return of the original", origin(5, 4), Some(6), true),
        ] {
            assert_eq!(processes.record(origin.clone(), at_url), aborts, "{case}");
            assert_eq!(processes.is_known(&origin), at_url.is_some(), "{case}");
        }
    }

    async fn serve_process_id(listener: TcpListener, nonce: u64) {
        let response = format!("HTTP/1.0 200 OK\r\n\r\n{{\"cluster_id\":1,\"member_id\":{PEER_ID},\"nonce\":{nonce}}}");
        while let Ok((mut stream, _)) = listener.accept().await {
            if stream.read(&mut [0; 1024]).await.is_ok_and(|count| count > 0) {
                // The client may have timed out.
                let _ = stream.write_all(response.as_bytes()).await;
            }
        }
    }

    #[tokio::test]
    async fn source_address_is_dialed_only_for_advertised_url_that_nobody_serves() {
        let original = TcpSocket::new_v4().unwrap();
        original.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (ip, port) = (IpAddr::from([127, 0, 0, 2]), original.local_addr().unwrap().port());
        let urls = [format!("http://localhost:{port}")];
        let (ours, theirs) = (transport(TEST_TIMEOUT), transport(TEST_TIMEOUT));
        tokio::spawn(serve_process_id(TcpListener::bind((ip, port)).await.unwrap(), theirs.process_id.nonce));
        ours.addresses.update(&HashMap::from([(PEER_ID, &urls[..])]));
        let route = ours.addresses.route(PEER_ID);
        let uses_source = async |advertised: &[String], current| {
            ours.on_probe(PEER_ID, ip, theirs.clone().with_advertised_urls(advertised).probe_request(1).metadata());
            let origin = route.origin.borrow().clone().unwrap();
            ours.locate(PEER_ID, origin, &route, &mut Processes { current, ..Processes::default() }).await;
            ours.has_stale_dns(PEER_ID)
        };
        assert!(!uses_source(&[], None).await);
        assert!(uses_source(&urls, None).await);
        let original = original.listen(8).unwrap();
        let at_first_contact = tokio::time::timeout(2 * ours.timing.ping, uses_source(&urls, None));
        assert!(at_first_contact.await.is_err(), "the URL may only be slow");
        let former = route.origin.borrow().clone();
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT / 2, uses_source(&urls, former)).await, Ok(true));
        ours.connector(PEER_ID, &[]).connect().await.unwrap();
        tokio::spawn(serve_process_id(original, 7));
        assert!(!uses_source(&urls, None).await);
    }
}
