//! The outbound side of the peer protocol: connections, addresses and liveness. [`network`] sends openraft's messages,
//! and [`wire`] converts them. The frequent ones move from gRPC to [`framed`] connections.

pub mod activity_log;
pub(crate) mod addresses;
mod append_stream;
mod connections;
pub(crate) mod forward;
pub mod framed;
mod instead_of_snapshot;
mod locate;
pub(crate) mod network;
pub(crate) mod probe;
pub(crate) mod rejoin;
pub(crate) mod rpc;
pub(crate) mod snapshot;
mod standby;
pub mod wire;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use activity_log::ActivityLog;
use addresses::{Addresses, PeerConnector};
use hyper_util::rt::TokioIo;
use openraft::errors::{RPCError, Unreachable};
use parking_lot::Mutex;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_proto::peer::MemberChange;
use quorate_proto::peer::peer_client::PeerClient;
use quorate_telemetry::traffic::{Meter, Metered};
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use quorate_tls::net::grpc;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::headers::{ACKNOWLEDGED_HEADER, CLUSTER_ID_HEADER, FROM_HEADER, PROCESS_HEADER, TO_HEADER};
use crate::integrity::acknowledged::Acknowledged;
use crate::integrity::state::Integrity;
use crate::membership::change::Change;
use crate::observer::{Direction, NoopObserver, Observer, SnapshotTransfer};
use crate::status::Status;
use crate::timing::Timing;
use crate::types::TypeConfig;

type C = TypeConfig;

/// The port of a peer URL without one, as in etcd.
pub const DEFAULT_PEER_PORT: u16 = 2380;

/// An ID that no member has. As an RPC target, it means whichever member listens at the address.
pub const NO_MEMBER: u64 = 0;

/// How long entries are retained after a snapshot was sent, so that the follower can install it and catch up, as in
/// etcd.
const SNAPSHOT_RELEASE_DELAY: Duration = Duration::from_secs(30);

/// Connections to the other members. Each member has one channel per kind of traffic, which is opened on first use, or
/// in advance if a failover needs it.
#[derive(Clone)]
pub struct Transport {
    identity: Identity,
    process_id: ProcessId,
    advertised_urls: Arc<[String]>,
    timing: Timing,
    channels: Arc<Mutex<HashMap<(u64, Traffic), Channel>>>,
    upgrades: Arc<Mutex<framed::calls::Upgrades>>,
    reverse: Arc<Mutex<HashMap<u64, framed::reverse::Reverse>>>,
    pub(crate) demands: Arc<framed::commits::Demands>,
    /// Peers that respond to heartbeats. The others are offline or were never contacted.
    active: watch::Sender<HashMap<u64, ActivePeer>>,
    activity_log: Arc<ActivityLog>,
    addresses: Addresses,
    /// Peers whose address is served by a member of another cluster, with that cluster's ID.
    cluster_id_mismatches: Arc<Mutex<HashMap<u64, u64>>>,
    sending: Arc<Mutex<OutgoingSnapshots>>,
    /// No append stream may delay the purge through this index.
    pub(crate) overdue_purge: Arc<AtomicU64>,
    integrity: Arc<Integrity>,
    dial: Dialer,
    observer: Arc<dyn Observer>,
}

#[derive(Clone, Copy)]
struct ActivePeer {
    since: Instant,
    last_response: Instant,
    /// Latencies of the last two heartbeats.
    round_trips: [Duration; 2],
}

/// Snapshots that are being sent to other members.
#[derive(Default)]
pub(crate) struct OutgoingSnapshots {
    pub count: usize,
    pub last_success: Option<Instant>,
}

impl OutgoingSnapshots {
    /// Returns whether a member is receiving a snapshot or has recently received one. It then needs the log entries
    /// after that snapshot.
    pub fn needs_log(&self, now: Instant) -> bool {
        self.count > 0 || self.last_success.is_some_and(|end| now.duration_since(end) < SNAPSHOT_RELEASE_DELAY)
    }
}

/// Guard that exists while a snapshot is sent.
pub struct SendingSnapshot(Arc<Mutex<OutgoingSnapshots>>);

impl SendingSnapshot {
    /// Records that the member has the whole snapshot.
    pub fn succeeded(self) {
        self.0.lock().last_success = Some(Instant::now());
    }
}

impl Drop for SendingSnapshot {
    fn drop(&mut self) {
        self.0.lock().count -= 1;
    }
}

/// Kinds of traffic. Each has its own connections, so that a full append stream can't delay heartbeats or snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Traffic {
    Log,
    Heartbeat,
    Snapshot,
    Forward,
    Insight,
    /// Replaces connections that have timed out and can't be reopened. Its own timeout is much longer.
    Reserve,
}

impl Transport {
    pub fn new(identity: Identity, timing: Timing, dial: Dialer, observer: Arc<dyn Observer>) -> Self {
        Self {
            identity,
            process_id: ProcessId::new(identity),
            advertised_urls: Arc::default(),
            timing,
            channels: Arc::default(),
            upgrades: Arc::default(),
            reverse: Arc::default(),
            demands: Arc::default(),
            active: watch::Sender::default(),
            activity_log: Arc::new(ActivityLog::new(identity.member_id, timing.inactivity, observer.clone())),
            addresses: Addresses::default(),
            cluster_id_mismatches: Arc::default(),
            sending: Arc::default(),
            overdue_purge: Arc::default(),
            integrity: Arc::default(),
            dial,
            observer,
        }
    }

    pub fn with_integrity(self, integrity: Arc<Integrity>) -> Self {
        Self { integrity, ..self }
    }

    pub fn with_process_id(self, process_id: ProcessId) -> Self {
        Self { process_id, ..self }
    }

    pub fn with_advertised_urls(self, urls: &[String]) -> Self {
        Self { advertised_urls: urls.into(), ..self }
    }

    pub fn integrity(&self) -> &Integrity {
        &self.integrity
    }

    /// Returns the ID of this member.
    pub fn own_id(&self) -> u64 {
        self.identity.member_id
    }

    pub fn process_id(&self) -> ProcessId {
        self.process_id
    }

    pub fn dial(&self) -> &Dialer {
        &self.dial
    }

    /// Starts recording metrics for a snapshot transfer.
    pub fn start_snapshot_transfer(&self, member_id: u64, direction: Direction) -> SnapshotTransfer {
        SnapshotTransfer::start(self.observer.clone(), member_id, direction)
    }

    /// Returns a client for `target`. It connects on first use, and again after a failure.
    pub fn client(&self, target: u64, traffic: Traffic) -> Result<PeerClient<Channel>, Unreachable<C>> {
        self.client_at(target, &[], traffic)
    }

    /// Returns a client for `target`. Uses `peer_urls` until the member appears in the membership.
    pub fn client_at(
        &self,
        target: u64,
        peer_urls: &[String],
        traffic: Traffic,
    ) -> Result<PeerClient<Channel>, Unreachable<C>> {
        Ok(PeerClient::new(self.channel(target, peer_urls, traffic)?)
            .max_decoding_message_size(wire::MAX_MESSAGE_BYTES))
    }

    pub fn channel(&self, target: u64, peer_urls: &[String], traffic: Traffic) -> Result<Channel, Unreachable<C>> {
        let is_replaced = self.addresses.route(target).on_reserve.lock().contains(&traffic);
        self.own_channel(target, peer_urls, if is_replaced { Traffic::Reserve } else { traffic })
    }

    fn own_channel(&self, target: u64, peer_urls: &[String], traffic: Traffic) -> Result<Channel, Unreachable<C>> {
        Ok(match self.channels.lock().entry((target, traffic)) {
            Entry::Occupied(entry) => entry.get().clone(),
            Entry::Vacant(entry) => {
                entry.insert(self.open_channel(target, peer_urls, traffic, self.observer.meter(target))?).clone()
            }
        })
    }

    /// Returns an uncached channel to whichever member listens at `url`.
    pub fn channel_to_any(&self, url: &str) -> Result<Channel, Unreachable<C>> {
        self.open_channel(NO_MEMBER, &[url.to_owned()], Traffic::Heartbeat, NoopObserver.meter(NO_MEMBER))
    }

    fn connector(&self, target: u64, peer_urls: &[String]) -> PeerConnector {
        PeerConnector {
            target,
            fallback_urls: peer_urls.to_vec(),
            addresses: self.addresses.clone(),
            dial: self.dial.clone(),
            timeout: self.timing.connect,
        }
    }

    fn open_channel(
        &self,
        target: u64,
        peer_urls: &[String],
        traffic: Traffic,
        meter: Arc<dyn Meter>,
    ) -> Result<Channel, Unreachable<C>> {
        let peer_connector = self.connector(target, peer_urls);
        let url = peer_connector.urls().into_iter().next();
        let url = url.ok_or_else(|| Unreachable::from_string(format!("member {target:x} has no peer URL")))?;
        let address = Address::parse(&url, false)
            .map_err(|error| Unreachable::from_string(format!("peer URL {url}: {error}")))?;
        let connector = tower::service_fn(move |_: Uri| {
            let (peer_connector, meter) = (peer_connector.clone(), meter.clone());
            async move { peer_connector.connect().await.map(|stream| TokioIo::new(Metered::new(stream, meter))) }
        });
        Ok(self.endpoint(&address, traffic).connect_with_connector_lazy(connector))
    }

    fn endpoint(&self, address: &Address, traffic: Traffic) -> Endpoint {
        // Peer connections use more frequent keepalives and larger flow-control windows than client connections. If a
        // peer loses power and reboots quickly, the appends in flight are lost silently. Replication then stalls until
        // a keepalive ping triggers a TCP reset.
        let ping_interval = if traffic == Traffic::Log { self.timing.ping } else { self.timing.keepalive };
        grpc::endpoint(address)
            .http2_keep_alive_interval(ping_interval)
            .keep_alive_timeout(if traffic == Traffic::Reserve { self.timing.reserve } else { self.timing.inactivity })
            .keep_alive_while_idle(true)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(16 << 20)
    }

    pub fn request<T>(&self, target: u64, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        for (name, id) in
            [(CLUSTER_ID_HEADER, self.identity.cluster_id), (FROM_HEADER, self.identity.member_id), (TO_HEADER, target)]
        {
            if let Ok(value) = format!("{id:x}").parse() {
                request.metadata_mut().insert(name, value);
            }
        }
        request
    }

    pub fn activity_log(&self) -> &ActivityLog {
        &self.activity_log
    }

    /// Records the result of a heartbeat or a single append.
    pub fn record_rpc_result(&self, target: u64, error: Option<&RPCError<C>>) {
        match error {
            None => self.record_response(target),
            Some(error) => self.record_failure(target, error),
        }
        self.activity_log.on_rpc_result(target, error);
    }

    fn record_response(&self, target: u64) {
        self.cluster_id_mismatches.lock().remove(&target);
        let now = Instant::now();
        // Notify waiters only when the peer becomes responsive, not on every heartbeat.
        self.active.send_if_modified(|active| match active.entry(target) {
            Entry::Occupied(mut entry) => {
                now - std::mem::replace(&mut entry.get_mut().last_response, now) >= self.timing.rpc
            }
            Entry::Vacant(entry) => {
                entry.insert(ActivePeer { since: now, last_response: now, round_trips: [Duration::ZERO; 2] });
                true
            }
        });
    }

    fn record_failure(&self, target: u64, error: &RPCError<C>) {
        self.observer.send_failed(target);
        let is_inactive = |member: &ActivePeer| {
            matches!(error, RPCError::Unreachable(_)) || member.last_response.elapsed() >= self.timing.inactivity
        };
        self.active.send_if_modified(|active| {
            let became_inactive = active.get(&target).is_some_and(is_inactive);
            if became_inactive {
                active.remove(&target);
            }
            became_inactive
        });
    }

    /// Completes when the set of active peers changes, or a peer becomes responsive again. Subscribes when called, not
    /// when first polled.
    pub fn activity_changed(&self) -> impl Future<Output = ()> {
        let mut active = self.active.subscribe();
        // Can't fail, because the future borrows the sender.
        async move { active.changed().await.unwrap_or_default() }
    }

    pub fn sending_snapshot(&self) -> SendingSnapshot {
        self.sending.lock().count += 1;
        SendingSnapshot(self.sending.clone())
    }

    /// Returns whether a member is receiving a snapshot or has recently received one. It then needs the log entries
    /// after that snapshot.
    pub fn needs_entries_after_snapshot(&self) -> bool {
        self.sending.lock().needs_log(Instant::now())
    }

    /// Returns the active members, and since when they have been active.
    pub fn active_since(&self) -> Vec<(u64, Instant)> {
        self.active.borrow().iter().map(|(id, member)| (*id, member.since)).collect()
    }

    /// Returns whether the peer responded to a heartbeat within the last election timeout.
    pub fn is_responsive(&self, id: u64) -> bool {
        self.active.borrow().get(&id).is_some_and(|member| member.last_response.elapsed() < self.timing.rpc)
    }

    /// Keeps the addresses of the members up to date.
    pub fn track_membership(&self, mut status: watch::Receiver<Status>) {
        let transport = self.clone();
        tokio::spawn(async move {
            loop {
                {
                    let status = status.borrow_and_update();
                    let peer_urls = peer_urls(&status);
                    transport.addresses.update(&peer_urls);
                    transport.active.send_modify(|active| active.retain(|id, _| peer_urls.contains_key(id)));
                    transport.activity_log.retain(|id| peer_urls.contains_key(id));
                    transport.channels.lock().retain(|(id, _), _| peer_urls.contains_key(id));
                    transport.upgrades.lock().retain(|(id, _), _| peer_urls.contains_key(id));
                    transport.reverse.lock().retain(|id, _| peer_urls.contains_key(id));
                    if let Some(heartbeats) = transport.integrity.heartbeats() {
                        heartbeats.on_status(&status);
                    }
                }
                if status.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Handles the metadata of a rejected RPC: a cluster ID mismatch, this member's removal, or its data loss.
    pub fn handle_rejection(&self, from: u64, status: &tonic::Status) {
        let cluster_id = status.metadata().get(CLUSTER_ID_HEADER).and_then(|value| value.to_str().ok());
        if let Some(cluster_id) = cluster_id.and_then(|value| u64::from_str_radix(value, 16).ok()) {
            let before = self.cluster_id_mismatches.lock().insert(from, cluster_id);
            if before != Some(cluster_id) {
                tracing::warn!(
                    remote_peer_id = format!("{from:x}"),
                    remote_peer_cluster_id = format!("{cluster_id:x}"),
                    local_member_id = format!("{:x}", self.identity.member_id),
                    local_member_cluster_id = format!("{:x}", self.identity.cluster_id),
                    error = "cluster ID mismatch",
                    "request sent was ignored by remote peer due to cluster ID mismatch"
                );
            }
        }
        self.integrity.on_rejection(status);
    }

    /// Wraps a vote or pre-vote request. Adds the last term in which the receiver was leader, so that it can detect
    /// data loss.
    pub fn vote_request<T>(&self, target: u64, message: T) -> tonic::Request<T> {
        self.request_with_acknowledged(target, message, self.integrity.leader_terms.newest(target))
    }

    /// Creates the request that opens an append stream. It carries the receiver's last acknowledged entry, so that the
    /// receiver can detect data loss.
    pub fn append_stream_request<T>(&self, target: u64, appends: T) -> tonic::Request<T> {
        self.request_with_acknowledged(target, appends, Some(self.integrity.acknowledged.get(target)))
    }

    /// Creates a membership change request that carries this process's random ID. If a member requests its own
    /// replacement after data loss, the leader uses the ID to verify the sender.
    pub fn change_request(&self, target: u64, change: Change) -> tonic::Request<MemberChange> {
        let mut request = self.request(target, wire::member_change(change));
        request.metadata_mut().insert(PROCESS_HEADER, self.process_id.nonce.into());
        request
    }

    fn request_with_acknowledged<T>(
        &self,
        target: u64,
        message: T,
        remembered: Option<Acknowledged>,
    ) -> tonic::Request<T> {
        let mut request = self.request(target, message);
        if let Some(value) = remembered.and_then(|remembered| remembered.to_header().parse().ok()) {
            request.metadata_mut().insert(ACKNOWLEDGED_HEADER, value);
        }
        request
    }

    /// Returns the foreign cluster ID if more than half of `members` report a cluster ID mismatch.
    pub fn majority_foreign_cluster(&self, members: &[u64]) -> Option<u64> {
        let cluster_id_mismatches = self.cluster_id_mismatches.lock();
        let foreign: Vec<u64> =
            members.iter().filter_map(|member| cluster_id_mismatches.get(member).copied()).collect();
        foreign.first().copied().filter(|_| foreign.len() * 2 > members.len())
    }

    /// Records a heartbeat's round-trip time.
    pub fn record_heartbeat(&self, target: u64, took: Duration) {
        self.observer.round_trip(target, took);
        self.active.send_if_modified(|active| {
            if let Some(member) = active.get_mut(&target) {
                member.round_trips = [member.round_trips[1], took];
            }
            false
        });
    }

    /// Returns the round trip time of the network to a member. Zero if the member doesn't respond.
    pub fn round_trip(&self, target: u64) -> Duration {
        // Use the minimum, because a busy CPU delays individual responses.
        self.active.borrow().get(&target).and_then(|member| member.round_trips.into_iter().min()).unwrap_or_default()
    }

    /// Returns the IDs of the other members.
    pub fn peer_ids(&self) -> Vec<u64> {
        self.addresses.members().into_iter().filter(|id| *id != self.identity.member_id).collect()
    }

    /// Returns a member's current peer URLs, then its former ones.
    pub fn urls(&self, target: u64) -> Vec<String> {
        self.addresses.urls(target)
    }

    pub fn timing(&self) -> Timing {
        self.timing
    }
}

fn peer_urls(status: &Status) -> HashMap<u64, &[String]> {
    status.members.iter().map(|member| (member.id, &*member.peer_urls)).collect()
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture;

    use super::*;
    use crate::membership::Member;
    use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT, transport};

    #[tokio::test]
    async fn probe_reports_unreachable_peers() {
        let transport = transport(TEST_TIMEOUT);
        let member = |id| Member { id, peer_urls: vec![Fixture::refusing_url()], is_learner: false };
        let status = watch::Sender::new(Status { members: vec![member(OWN_ID), member(PEER_ID)], ..Status::default() });
        transport.track_membership(status.subscribe());
        while transport.urls(PEER_ID).is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(probe::probe_members(&transport).await, [PEER_ID]);
    }

    #[test]
    fn peer_active_and_inactive_are_logged_like_etcd() {
        let transport = transport(TEST_TIMEOUT);
        let lines = capture::lines(|| {
            transport.record_rpc_result(PEER_ID, None);
            transport.record_rpc_result(PEER_ID, Some(&RPCError::Unreachable(Unreachable::from_string("refused"))));
        });
        assert_eq!(lines[0], r#"{"level":"info","msg":"peer became active","peer-id":"2"}"#);
        let inactive =
            r#"{"level":"warn","msg":"peer became inactive (message send to peer failed)","peer-id":"2","error":""#;
        assert!(lines[1].contains("established TCP streaming connection with remote peer"), "{lines:?}");
        assert!(lines[2].starts_with(inactive), "{lines:?}");
    }

    /// Slow log output must not block heartbeats to other peers.
    #[test]
    fn peer_activity_lock_is_not_held_while_logging() {
        let transport = transport(TEST_TIMEOUT);
        let other = transport.clone();
        let lines = capture::on_each_line(
            move || _ = other.is_responsive(PEER_ID),
            || {
                transport.record_rpc_result(PEER_ID, None);
                transport.record_rpc_result(PEER_ID, Some(&RPCError::Unreachable(Unreachable::from_string("refused"))));
            },
        );
        assert_eq!(lines, 3);
    }

    #[test]
    fn only_ongoing_or_successful_snapshot_send_blocks_log_purge() {
        let transport = transport(TEST_TIMEOUT);
        let sending = transport.sending_snapshot();
        assert!(transport.needs_entries_after_snapshot());
        drop(sending);
        assert!(!transport.needs_entries_after_snapshot(), "the next attempt sends a newer snapshot");
        transport.sending_snapshot().succeeded();
        assert!(transport.needs_entries_after_snapshot());
    }
}
