//! Keeps the connections open that a failover needs, between all members. New ones may be impossible by then: DNS may
//! have failed together with the leader, or a certificate may have expired.
//!
//! The probes on these connections also show followers which peers are active, and their round-trip times.

use std::collections::BTreeMap;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join3;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quorate_member::wakeups;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::addresses::Route;
use super::probe::probe_within;
use super::{Traffic, Transport};
use crate::status::Status;

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    /// The connection may only be busy.
    #[error("the probe timed out")]
    TimedOut,
    #[error("{0}")]
    Closed(String),
}

impl Transport {
    /// Opens and reopens the connections until Raft stops.
    pub(crate) fn keep_standby_connections(&self, mut status: watch::Receiver<Status>) {
        let transport = self.clone();
        status.mark_changed();
        tokio::spawn(async move {
            let mut tasks = BTreeMap::new();
            while status.changed().await.is_ok() {
                // The task of `track_membership` may not have run yet.
                transport.addresses.update(&super::peer_urls(&status.borrow_and_update()));
                let routes = transport.peer_ids().into_iter().map(|id| (id, transport.addresses.route(id)));
                let routes: BTreeMap<_, _> = routes.collect();
                // A member gets a new route if its removal is truncated from the log.
                tasks.retain(|id, (used, _)| routes.get(id).is_some_and(|route| Arc::ptr_eq(route, used)));
                for (id, route) in routes {
                    tasks.entry(id).or_insert_with(|| (route.clone(), transport.clone().spawn_standby(id, route)));
                }
            }
        });
    }

    fn spawn_standby(self, target: u64, route: Arc<Route>) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(tokio::spawn(async move {
            let failures = Notify::new();
            futures::join!(
                self.probe_periodically(target, &route, &failures),
                self.choose_urls(target, &route, &failures),
                self.replace_stale_connections(target, &route),
                self.follow_restarts(target, &route)
            );
        }))
    }

    async fn probe_periodically(&self, target: u64, route: &Route, failures: &Notify) {
        let (mut was_reachable, mut were_open) = (false, false);
        loop {
            // gRPC connections suffice, because framed ones are optional.
            let probe = |traffic| self.probe_channel(target, traffic);
            let mut probes = pin!(join3(probe(Traffic::Heartbeat), probe(Traffic::Log), probe(Traffic::Forward)));
            let (heartbeat, log, forward) = match timeout(self.timing.ping, &mut probes).await {
                Ok(results) => results,
                Err(_) => {
                    failures.notify_one();
                    probes.await
                }
            };
            self.record_probe(target, &heartbeat, was_reachable);
            route.has_forward_failed.store(forward.is_err(), Ordering::Relaxed);
            let are_open = heartbeat.is_ok() && log.is_ok() && forward.is_ok();
            if !are_open {
                failures.notify_one();
            } else if !were_open {
                let remote_peer_id = format!("{target:x}");
                tracing::info!(remote_peer_id, "established standby connections with remote peer");
            }
            let is_new = heartbeat.is_ok() && !was_reachable;
            (was_reachable, were_open) = (heartbeat.is_ok(), are_open);
            let results = [
                (Traffic::Heartbeat, &heartbeat),
                (Traffic::Forward, &forward),
                (Traffic::Log, &log),
                (Traffic::Snapshot, &log),
            ];
            let closed = results.into_iter().filter(|(_, result)| matches!(result, Err(ProbeError::Closed(_))));
            self.use_reserve(target, route, closed.map(|(traffic, _)| traffic).collect()).await;
            if is_new {
                // Only the next probe measures the round trip.
                sleep(self.timing.heartbeat).await;
            } else if !are_open {
                sleep(wakeups::next(self.timing.ping)).await;
            } else if timeout(wakeups::next(self.timing.inactivity), route.connections.closed()).await.is_ok() {
                // Limits the rate of probes if connections keep closing.
                sleep(self.timing.heartbeat).await;
            }
        }
    }

    /// After each failed or slow probe, prefers the URL at which the peer responds first. A successful dial proves too
    /// little: it may have reached another member, or a proxy without a backend.
    async fn choose_urls(&self, target: u64, route: &Route, failures: &Notify) {
        loop {
            failures.notified().await;
            if self.addresses.current_urls(target).len() > 1
                && let Some(took) = self.prefer_first_response(target, route).await
            {
                // Silent connections to another URL would last until their pings time out. The newest of them get
                // time to respond too, because that URL may work.
                let grace = self.timing.ping + took;
                route.connections.abort_silent(grace);
                sleep(grace).await;
                route.connections.abort_silent(grace);
            }
        }
    }

    /// A firewall may have dropped the connections while this process was paused.
    async fn replace_stale_connections(&self, target: u64, route: &Route) {
        loop {
            sleep(wakeups::next(self.timing.ping)).await;
            self.abort_stale_connections(target, route).await;
        }
    }

    /// They stay until the peer responds on a new connection, because new ones may be impossible.
    async fn abort_stale_connections(&self, target: u64, route: &Route) {
        // By then, the pings of a running process would have closed the connection. A shorter time could abort a
        // snapshot on a slow link.
        let stale_after = self.timing.keepalive + self.timing.inactivity;
        if route.connections.any_stale(stale_after) && self.prefer_first_response(target, route).await.is_some() {
            route.connections.abort_stale(stale_after);
            self.abort_stale_reverse(target, stale_after);
        }
    }

    /// Probes each URL on a new connection, and prefers the first that responds. Returns how long that took.
    async fn prefer_first_response(&self, target: u64, route: &Route) -> Option<Duration> {
        let urls = self.addresses.current_urls(target);
        let responses = urls.iter().map(|url| self.wait_for_response(target, route, url).map(move |took| (url, took)));
        let mut responses: FuturesUnordered<_> = responses.collect();
        let (url, took) = timeout(self.timing.inactivity, responses.next()).await.ok()??;
        self.addresses.prefer(target, url.clone());
        Some(took)
    }

    /// Returns how long the successful attempt took.
    async fn wait_for_response(&self, target: u64, route: &Route, url: &str) -> Duration {
        let mut origins = route.origin.subscribe();
        loop {
            let started = Instant::now();
            if let Ok(channel) = self.channel_to_any(url)
                && let Some(Ok(())) = probe_within(self, target, channel, self.timing.inactivity).await
            {
                return started.elapsed();
            }
            // The peer's own probe shows that it is back.
            let _ = timeout(self.timing.ping, origins.changed()).await;
        }
    }

    /// Opens the reserve connection, and moves the traffic whose own connection is `closed` to it.
    async fn use_reserve(&self, target: u64, route: &Route, closed: Vec<Traffic>) {
        route.on_reserve.lock().retain(|traffic| closed.contains(traffic));
        let is_open = self.probe_channel(target, Traffic::Reserve).await.is_ok();
        *route.on_reserve.lock() = if is_open { closed } else { Vec::new() };
    }

    /// Probes the peer, which makes a closed channel reconnect. Returns the round-trip time.
    async fn probe_channel(&self, target: u64, traffic: Traffic) -> Result<Duration, ProbeError> {
        let channel = self.own_channel(target, &[], traffic).map_err(|error| ProbeError::Closed(error.to_string()))?;
        let started = Instant::now();
        let response = probe_within(self, target, channel, self.timing.inactivity).await;
        let Err(status) = response.ok_or(ProbeError::TimedOut)? else { return Ok(started.elapsed()) };
        // Only transport errors have a source. A rejection may come from another process that has taken the member's
        // former address, and would keep the connection open forever.
        if status.source().is_none() {
            self.channels.lock().remove(&(target, traffic));
        }
        Err(ProbeError::Closed(status.message().to_owned()))
    }

    fn record_probe(&self, target: u64, result: &Result<Duration, ProbeError>, was_reachable: bool) {
        match result {
            Ok(took) => {
                self.activity_log.on_contact(target);
                // The first probe includes the time to connect.
                if was_reachable {
                    self.observer.round_trip(target, *took);
                }
            }
            Err(error) if was_reachable => self.activity_log.on_unreachable(target, error),
            // The peer's own requests may still arrive.
            Err(error) => self.activity_log.on_failure(target, error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use quorate_member::identity::Identity;
    use quorate_proto::peer::presence_server::{Presence, PresenceServer};
    use quorate_proto::peer::{ProbeRequest, ProbeResponse};
    use quorate_tls::net::dial::Dialer;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;
    use tonic::{Request, Response};

    use super::*;
    use crate::observer::NoopObserver;
    use crate::timing::Timing;

    struct Responder;

    #[tonic::async_trait]
    impl Presence for Responder {
        async fn probe(&self, _: Request<ProbeRequest>) -> tonic::Result<Response<ProbeResponse>> {
            Ok(Response::new(ProbeResponse {}))
        }
    }

    /// Member 1, with a peer 2 at `urls`. No timeout expires in real time.
    fn transport_to(urls: &[String]) -> Transport {
        let timing = Timing::new(Duration::from_millis(100), Duration::from_secs(3600));
        let transport =
            Transport::new(Identity { cluster_id: 1, member_id: 1 }, timing, Dialer::default(), Arc::new(NoopObserver));
        transport.addresses.update(&[(2, urls)].into());
        transport
    }

    async fn pause_process(duration: Duration) {
        tokio::time::pause();
        tokio::time::advance(duration).await;
        tokio::time::resume();
    }

    #[tokio::test]
    async fn connections_stay_until_their_pings_are_overdue_and_new_one_works() {
        let port = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let transport = transport_to(&[format!("http://{}", port.local_addr().unwrap())]);
        let (route, timing) = (transport.addresses.route(2), transport.timing);
        let (ours, mut theirs) = tokio::io::duplex(1);
        let mut own = route.connections.track(ready(Ok(ours))).await.unwrap();
        theirs.write_u8(0).await.unwrap();
        own.read_u8().await.unwrap();
        let _reverse = transport.add_idle_reverse_connection(2).await;
        route.has_forward_failed.store(true, Ordering::Relaxed);
        let are_open = || [route.connections.any_established(), transport.reverse_channel(2).is_some()];

        pause_process(timing.inactivity).await;
        assert!(transport.abort_stale_connections(2, &route).now_or_never().is_some(), "nothing is stale yet");

        pause_process(timing.keepalive).await;
        let mut aborting = pin!(transport.abort_stale_connections(2, &route));
        assert!(futures::poll!(&mut aborting).is_pending());
        assert_eq!(are_open(), [true; 2], "the peer hasn't responded");

        tokio::spawn(Server::builder().serve_with_incoming(PresenceServer::new(Responder), port));
        aborting.await;
        assert_eq!(are_open(), [false; 2]);
    }

    #[tokio::test]
    async fn connection_to_silent_url_is_replaced_before_its_ping_times_out() {
        futures::join!(assert_replaced(false), assert_replaced(true));
    }

    async fn assert_replaced(is_fallback: bool) {
        let [mut silent, served] = [(); 2].map(|()| TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap());
        let urls = [&silent, &served].map(|port| format!("http://{}", port.local_addr().unwrap()));
        tokio::spawn(Server::builder().serve_with_incoming(PresenceServer::new(Responder), served));
        let transport = transport_to(&urls);
        let _standby = transport.clone().spawn_standby(2, transport.addresses.route(2));
        let _connection = silent.next().await;
        if is_fallback {
            transport.addresses.prefer(2, urls[1].clone());
        }
        let reached = async { while transport.probe_channel(2, Traffic::Log).await.is_err() {} };
        timeout(Duration::from_secs(30), reached).await.unwrap();
    }
}
