//! The client side of the peer protocol: implements openraft's network traits.

use std::time::{Duration, Instant};

use futures::{FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_machine::mark;
use quorate_proto::peer::peer_client::PeerClient;
use tonic::transport::Channel;

use super::append_stream::{Protocol, pipeline, pull_in_tasks};
use super::framed::appends::Upgrade;
use super::framed::{appends, commits};
use super::instead_of_snapshot::Follower;
use super::{Traffic, Transport, snapshot, wire};
use crate::integrity::fork;
use crate::observer::Direction;
use crate::storage::checkpoint::{Snapshot, SnapshotDir};
use crate::types::{self, Peer, TypeConfig, Vote};

type C = TypeConfig;

/// Delay before a failed append stream is reopened, and between its appends until the follower acknowledges one. It
/// doesn't grow with an outage, because the quorum may depend on the follower.
const APPEND_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Election timeouts for which a candidate waits for a vote, which the voter must fsync first.
const VOTE_ELECTION_TIMEOUTS: u32 = 10;
/// Maximum delay before a failed snapshot transfer is retried.
const MAX_SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Delay before a failed checkpoint is retried. Short, because the quorum may depend on the follower that needs it.
const CHECKPOINT_RETRY_DELAY: Duration = Duration::from_secs(1);

impl RaftNetworkFactory<C> for Transport {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Network {
        Network::new(self.clone(), target, node, Traffic::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> Network {
        Network::new(self.clone(), target, node, Traffic::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> Network {
        Network::new(self.clone(), target, node, Traffic::Snapshot)
    }
}

/// Client for one member.
pub struct Network {
    transport: Transport,
    target: u64,
    peer_urls: Vec<String>,
    traffic: Traffic,
    /// Baseline for detecting late heartbeats: the next one is due one interval after it.
    last_heartbeat: Option<Instant>,
    upgrade: Upgrade,
}

impl Network {
    fn new(transport: Transport, target: u64, node: &Peer, traffic: Traffic) -> Self {
        Self {
            transport,
            target,
            peer_urls: node.peer_urls.clone(),
            traffic,
            last_heartbeat: None,
            upgrade: Upgrade::default(),
        }
    }

    fn client(&self) -> Result<PeerClient<Channel>, Unreachable<C>> {
        // openraft contacts a new member before the transport learns its URLs from the membership.
        self.transport.client_at(self.target, &self.peer_urls, self.traffic)
    }

    /// Awaits an RPC and passes any rejection to the transport, since it may report that this member was removed.
    async fn inspect_rejection<T>(
        &self,
        call: impl Future<Output = Result<T, tonic::Status>>,
    ) -> Result<T, tonic::Status> {
        call.await.inspect_err(|status| self.transport.handle_rejection(self.target, status))
    }

    async fn send_entries_or_snapshot(
        &self,
        client: PeerClient<Channel>,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let Self { transport, target, peer_urls, .. } = self;
        let committed = types::position_or_start(snapshot.meta.last_log_id.as_ref());
        let follower = Follower { transport, id: *target, peer_urls, vote, committed };
        // After an error, the snapshot either fails too, or makes the entries needless.
        if let Some(wal) = transport.integrity().wal()
            && follower.catch_up(wal).await.unwrap_or_default()
        {
            return Ok(SnapshotResponse::new(vote));
        }
        let transfer = transport.start_snapshot_transfer(*target, Direction::Send);
        snapshot::send(transport, client, *target, vote, snapshot).await.inspect(|_| transfer.succeeded())
    }

    /// Waits after a failed snapshot transfer until the follower is responsive. Each attempt needs a new checkpoint,
    /// which blocks the leader's applies.
    async fn pause_snapshots(&self) {
        let responsive = async {
            while let (changed, false) = (self.transport.activity_changed(), self.transport.is_responsive(self.target))
            {
                changed.await;
            }
        };
        // The timeout covers followers that fail heartbeats but could still accept a snapshot.
        let _ = tokio::time::timeout(MAX_SNAPSHOT_RETRY_DELAY, responsive).await;
    }
}

/// Logs etcd's warning about a late heartbeat. Ignores gaps of 1.5 election timeouts or more: a leader without a quorum
/// suspends its heartbeats on purpose. Returns whether it has logged.
fn log_if_late(target: u64, gap: Duration, interval: Duration, election: Duration) -> bool {
    let expected = 2 * interval;
    let is_late = gap > expected && gap < election * 3 / 2;
    if is_late {
        tracing::warn!(
            to = format!("{target:x}"),
            heartbeat_interval = ?interval,
            expected_duration = ?expected,
            exceeded_duration = ?(gap - expected),
            "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
        );
    }
    is_late
}

/// Converts a gRPC status for openraft, which backs off on `Unreachable` and at first retries other errors immediately.
pub(super) fn rpc_error(status: tonic::Status) -> RPCError<C> {
    match status.code() {
        tonic::Code::Unavailable | tonic::Code::FailedPrecondition | tonic::Code::Unimplemented => {
            RPCError::Unreachable(Unreachable::from_string(status.message()))
        }
        _ => RPCError::Network(NetworkError::from_string(format!("{}: {}", status.code(), status.message()))),
    }
}

async fn with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, tonic::Status>>,
) -> Result<T, RPCError<C>> {
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(status)) => Err(rpc_error(status)),
        Err(_) => Err(RPCError::Network(NetworkError::from_string(format!("no response within {timeout:?}")))),
    }
}

impl RaftNetworkV2<C> for Network {
    type SnapshotData = SnapshotDir;

    fn backoff(&self) -> Option<openraft::network::Backoff> {
        (self.traffic == Traffic::Log).then(|| openraft::network::Backoff::new(std::iter::repeat(APPEND_RETRY_DELAY)))
    }

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        _: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        let (prev_id, last_id) = (rpc.prev_log_id, rpc.last_log_id());
        let mut message = wire::append_request(rpc);
        let heartbeats = self.transport.integrity().heartbeats().filter(|_| self.traffic == Traffic::Heartbeat);
        message.beat = heartbeats.map(|heartbeats| heartbeats.request_for(self.target));
        // If the peer has been unresponsive, attach the checksum of the last log entry. A peer whose log has diverged
        // (split brain) then detects this and stops, before its response can depose this leader.
        if let Some(log) = self.transport.integrity().wal().filter(|_| !self.transport.is_responsive(self.target)) {
            message.sum = fork::last_checksum(log).await;
        }
        let (started, timing) = (Instant::now(), self.transport.timing());
        let last = self.last_heartbeat.take();
        let call = self.transport.append_once(self.target, &self.peer_urls, message);
        // openraft suggests the heartbeat interval, but a round trip may take longer.
        let result = with_timeout(timing.lease, self.inspect_rejection(call)).await;
        // The next heartbeat waits for this response. Don't count that network delay as the leader being late.
        self.last_heartbeat = Some(started + started.elapsed().saturating_sub(timing.heartbeat));
        self.transport.record_rpc_result(self.target, result.as_ref().err());
        if self.traffic == Traffic::Heartbeat {
            if result.is_ok() {
                self.transport.record_heartbeat(self.target, started.elapsed());
            }
            // Log after the RPC, so that slow log output doesn't delay a late heartbeat further.
            if last.is_some_and(|last| log_if_late(self.target, started - last, timing.heartbeat, timing.rpc)) {
                self.transport.observer.heartbeat_late();
            }
        }
        let response = result?;
        if let (Some(heartbeats), Some(report)) = (heartbeats, &response.beat) {
            heartbeats.on_response(self.target, report);
        }
        wire::append_response(response, prev_id, last_id).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        // A heartbeat is a single request. Opening a stream for each would cost more than a simple call.
        if self.traffic == Traffic::Heartbeat {
            return stream_append_sequential(self, input, option);
        }
        async move {
            let (target, transport) = (self.target, self.transport.clone());
            if let Some(connection) = self.upgrade.take() {
                let (reported, demand) = transport.demands.register(target);
                let input = commits::defer(input, demand).boxed();
                let (sender, receiver) = pipeline(transport, target, Protocol::Framed);
                let responses = appends::send(
                    connection,
                    sender.requests(input),
                    reported,
                    self.transport.timing().keepalive,
                    receiver.has_ping_response.clone(),
                );
                return Ok(receiver.results(responses).boxed());
            }
            // End this stream once a framed connection is ready. openraft then opens the next one.
            let input = input.take_until(Box::pin(self.upgrade.prepare(transport.clone(), target)));
            let (sender, receiver) = pipeline(transport.clone(), target, Protocol::Grpc);
            let request = transport.append_stream_request(target, sender.requests(pull_in_tasks(input)));
            let mut client = self.client()?;
            // No timeout: the follower sends the response headers immediately, and the keepalive detects a hang.
            let responses = self.inspect_rejection(client.append(request)).await.map_err(rpc_error)?.into_inner();
            Ok(receiver.results(responses).boxed())
        }
        .boxed()
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let request = self.transport.vote_request(self.target, wire::vote_request(rpc));
        let mut client = self.client()?;
        let timeout = self.transport.timing().rpc * VOTE_ELECTION_TIMEOUTS;
        let result = with_timeout(timeout, self.inspect_rejection(client.vote(request))).await;
        self.transport.activity_log().on_rpc_result(self.target, result.as_ref().err());
        wire::vote_response(result?.into_inner()).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let request = self.transport.vote_request(self.target, wire::vote_request(rpc));
        let mut client = self.client()?;
        let result = with_timeout(self.transport.timing().rpc, self.inspect_rejection(client.pre_vote(request))).await;
        if result.is_ok() && self.traffic == Traffic::Heartbeat {
            self.transport.upgrade(self.target, self.traffic);
        }
        self.transport.activity_log().on_rpc_result(self.target, result.as_ref().err());
        wire::vote_response(result?.into_inner()).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let client = self.client()?;
        let sending = async {
            if snapshot.snapshot.location().is_none() {
                mark!("raft: checkpoint for follower has failed");
                // openraft requests a new checkpoint as soon as this returns.
                tokio::time::sleep(CHECKPOINT_RETRY_DELAY).await;
                return Err(StreamingError::Unreachable(Unreachable::from_string("the store could not be copied")));
            }
            let last = types::position_or_start(snapshot.meta.last_log_id.as_ref());
            let sent = self.send_entries_or_snapshot(client, vote, snapshot).await;
            // Remember that the follower has acknowledged the entries in the snapshot. openraft never resends them, so
            // a follower that later loses them must be told that it has lost data.
            if sent.as_ref().is_ok_and(|response| response.vote == vote) {
                self.transport.integrity().acknowledged.record(
                    self.target,
                    types::term(vote.leader_id.term),
                    last.index,
                );
            }
            if sent.is_err() {
                self.pause_snapshots().await;
            }
            sent
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<C>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let expected = *req.from_leader();
        let request = self.transport.request(self.target, wire::transfer_request(&req));
        match with_timeout(self.transport.timing().rpc, self.client()?.transfer_leader(request)).await {
            Ok(_) => Ok(Ok(())),
            Err(RPCError::Unreachable(reason)) => Err(RPCError::Unreachable(reason)),
            // The transferee rejected the request, because it lags or has voted in another election. The exact error
            // doesn't matter: the caller watches for the leader change.
            Err(_) => Ok(Err(TransferLeaderError::VoteChanged { expected, actual: expected })),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::network::{RaftNetworkFactory, RaftNetworkV2};
    use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
    use quorate_machine::disk::RealDisk;
    use quorate_store::{self as store, Store};
    use quorate_telemetry::capture::{self, Capture};

    use super::*;
    use crate::storage::checkpoint::SnapshotMeta;
    use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT, transport};

    #[test]
    fn late_heartbeat_is_logged_like_etcd() {
        let lines = capture::lines(|| {
            for gap_ms in [100, 200, 350, 1800] {
                log_if_late(0xab, Duration::from_millis(gap_ms), Duration::from_millis(100), Duration::from_secs(1));
            }
        });
        assert_eq!(
            lines,
            [concat!(
                r#"{"level":"warn","msg":"leader failed to send out heartbeat on time; "#,
                r#"took too long, leader is overloaded likely from slow disk","#,
                r#""to":"ab","heartbeat-interval":"100ms","expected-duration":"200ms","exceeded-duration":"150ms"}"#
            )]
        );
    }

    #[tokio::test]
    async fn snapshot_retry_waits_until_follower_responds() {
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("copy");
        std::fs::create_dir(&copy).unwrap();
        let snapshot = SnapshotDir::owned(Arc::new(RealDisk::default()), copy, 0);
        let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot };
        let mut transport = transport(TEST_TIMEOUT);
        let offline = types::Peer { peer_urls: vec![Fixture::refusing_url()], wants_vote: false };
        let mut network = transport.new_snapshot_client(PEER_ID, &offline).await;
        let leader = types::vote(2, OWN_ID, true).unwrap();
        let capture = Capture::start();

        // openraft creates a new checkpoint as soon as this returns.
        let sending = network.full_snapshot(leader, snapshot, std::future::pending(), RPCOption::new(TEST_TIMEOUT));
        tokio::pin!(sending);
        let sent = tokio::time::timeout(Duration::from_millis(300), &mut sending).await;
        assert!(sent.is_err(), "it has not waited for the member: {sent:?}");
        let line = r#"{"level":"info","msg":"sending merged snapshot","from":"1","to":"2","bytes":0,"size":"0 B"}"#;
        assert!(capture.lines().iter().any(|logged| logged == line), "{:?}", capture.lines());
        transport.record_rpc_result(PEER_ID, None);
        assert!(tokio::time::timeout(TEST_TIMEOUT, sending).await.unwrap().is_err());
    }

    #[tokio::test]
    async fn failed_checkpoint_is_retried_after_delay() {
        let dir = tempfile::tempdir().unwrap();
        let not_a_dir = dir.path().join("file");
        std::fs::write(&not_a_dir, "").unwrap();
        let (_, writer) = Store::open(&dir.path().join("store"), store::Options::default()).unwrap();
        let mut machine = crate::testing::state_machine(writer, not_a_dir);
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        // An error here would be fatal to openraft.
        let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();

        let mut transport = transport(TEST_TIMEOUT);
        transport.record_rpc_result(PEER_ID, None);
        let other = types::Peer { peer_urls: vec![Fixture::refusing_url()], wants_vote: false };
        let mut network = transport.new_snapshot_client(PEER_ID, &other).await;
        let leader = types::vote(2, OWN_ID, true).unwrap();
        let sending = network.full_snapshot(leader, snapshot, std::future::pending(), RPCOption::new(TEST_TIMEOUT));
        let sent = tokio::time::timeout(Duration::from_millis(300), sending).await;
        assert!(sent.is_err(), "the next copy is made at once: {sent:?}");
    }
}
