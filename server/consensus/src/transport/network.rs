//! The client side of the peer protocol: implements openraft's network traits.

use std::time::{Duration, Instant};

use futures::{FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_backoff::Backoff;
use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::{AppendRequest, AppendResponse};
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::transport::Channel;

use super::{Traffic, Transport, wire};
use crate::integrity::fork;
use crate::observer::Direction;
use crate::snapshot::checkpoint::{Snapshot, SnapshotDir};
use crate::snapshot::send;
use crate::types::{self, LogId, Peer, TypeConfig, Vote};

type C = TypeConfig;

/// Backoff for reopening an append stream. Short, because the quorum may depend on the follower.
const REOPEN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(100));
/// Maximum delay before a failed snapshot transfer is retried.
const MAX_SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Delay before a failed checkpoint is retried. Short, because the quorum may depend on the follower that needs it.
const CHECKPOINT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of unacknowledged appends to a follower on a LAN. Entries that wait for a free slot are batched into
/// one append, so a higher limit would only produce smaller batches.
const APPENDS_IN_FLIGHT: usize = 4;
/// Round-trip times up to this count as LAN latency, because load alone can cause such delays.
const LAN_ROUND_TRIP: Duration = Duration::from_millis(10);
/// Upper bound of the pipelining window at any latency.
const APPENDS_IN_FLIGHT_MAX: usize = 512;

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
    /// Exists while attempts to open an append stream fail.
    reopen: Option<Backoff>,
}

impl Network {
    fn new(transport: Transport, target: u64, node: &Peer, traffic: Traffic) -> Self {
        Self { transport, target, peer_urls: node.peer_urls.clone(), traffic, last_heartbeat: None, reopen: None }
    }

    fn client(&self) -> Result<PeerClient<Channel>, Unreachable<C>> {
        // openraft contacts a new member before the transport learns its URLs from the membership.
        self.transport.client_at(self.target, &self.peer_urls, self.traffic)
    }

    /// Awaits an RPC and passes any rejection to the transport, since it may report that this member was removed.
    async fn inspect_rejection<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<tonic::Response<T>, tonic::Status> {
        call.await.inspect_err(|status| self.transport.handle_rejection(self.target, status))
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
/// suspends its heartbeats on purpose.
fn log_if_late(target: u64, gap: Duration, interval: Duration, election: Duration) {
    let expected = 2 * interval;
    if gap > expected && gap < election * 3 / 2 {
        tracing::warn!(
            to = format!("{target:x}"),
            heartbeat_interval = ?interval,
            expected_duration = ?expected,
            exceeded_duration = ?(gap - expected),
            "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
        );
    }
}

/// Converts a gRPC status for openraft, which backs off on `Unreachable` and retries other errors immediately.
fn rpc_error(status: tonic::Status) -> RPCError<C> {
    match status.code() {
        tonic::Code::Unavailable | tonic::Code::FailedPrecondition | tonic::Code::Unimplemented => {
            RPCError::Unreachable(Unreachable::from_string(status.message()))
        }
        _ => RPCError::Network(NetworkError::from_string(format!("{}: {}", status.code(), status.message()))),
    }
}

async fn with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, RPCError<C>> {
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(rpc_error(status)),
        Err(_) => Err(RPCError::Network(NetworkError::from_string(format!("no response within {timeout:?}")))),
    }
}

/// An append in flight: the leader's term, the previous log ID and the last log ID.
type InFlight = (u64, Option<LogId>, Option<LogId>);

/// Returns the pipelining window: the maximum number of appends in flight. It grows by one per millisecond above
/// [`LAN_ROUND_TRIP`], so that writes don't queue behind earlier round trips.
fn window(round_trip: Duration) -> usize {
    APPENDS_IN_FLIGHT
        .saturating_add(round_trip.saturating_sub(LAN_ROUND_TRIP).as_millis() as usize)
        .min(APPENDS_IN_FLIGHT_MAX)
}

/// Returns the request side of an append stream. Records each request in `sent` before it is sent.
fn send_requests<S>(
    input: S,
    sent: mpsc::Sender<InFlight>,
    target: u64,
    transport: Transport,
) -> impl Stream<Item = AppendRequest>
where
    S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
{
    futures::stream::unfold((input, sent, transport, None), move |(mut input, sent, transport, last_sent)| async move {
        // Wait for a free slot in the window before pulling the next request, so that it batches as many entries as
        // possible.
        drop(sent.reserve_many(APPENDS_IN_FLIGHT_MAX + 1 - window(transport.round_trip(target))).await.ok()?);
        let permit = sent.clone().reserve_owned().await.ok()?;
        let request = tokio::select! {
            biased;
            // The response stream is closed. Don't read more entries: they may have been purged.
            () = sent.closed() => None,
            request = input.next() => request,
        }?;
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        permit.send((request.vote.leader_id.term, prev, last));
        // Attach the previous entry's checksum for split brain detection, unless this stream sent that entry.
        let sum = match (transport.integrity().wal(), prev.filter(|_| prev != last_sent)) {
            (Some(log), Some(prev)) => fork::checksum_at(log, types::position(&prev)).await,
            _ => None,
        };
        Some((AppendRequest { sum, ..wire::append_request(request) }, (input, sent, transport, last)))
    })
}

/// Awaits a response, polling `should_abort` every `poll_interval`. Returns `None` once that is true.
async fn await_unless<T>(
    response: impl Future<Output = T>,
    poll_interval: Duration,
    should_abort: impl Fn() -> bool,
) -> Option<T> {
    tokio::pin!(response);
    loop {
        match tokio::time::timeout(poll_interval, &mut response).await {
            Ok(response) => return Some(response),
            Err(_) if should_abort() => return None,
            Err(_) => {}
        }
    }
}

/// Returns the response side of an append stream, and records the follower's acknowledgements. Ends after the first
/// append that isn't fully accepted.
pub(crate) fn read_results(
    responses: Streaming<AppendResponse>,
    in_flight: mpsc::Receiver<InFlight>,
    target: u64,
    transport: Transport,
) -> impl Stream<Item = Result<StreamAppendResult<C>, RPCError<C>>> {
    futures::stream::unfold(Some((responses, in_flight, transport)), move |state| async move {
        let (mut responses, mut in_flight, transport) = state?;
        // Abort the stream if the follower stops acknowledging while this leader's disk is full. openraft doesn't purge
        // entries that are in flight, so the leader could otherwise never free WAL space.
        let is_full =
            || transport.integrity().heartbeats().is_some_and(|heartbeats| heartbeats.is_full(transport.own_id()));
        let needs_space = || !in_flight.is_empty() && is_full();
        let poll_interval = 10 * transport.timing().rpc;
        let Some(response) = await_unless(responses.message(), poll_interval, needs_space).await else {
            let reason = "the follower acknowledges nothing, and the leader must purge its WAL to free space";
            return Some((Err(RPCError::Network(NetworkError::from_string(reason))), None));
        };
        let response = match response {
            Ok(Some(response)) => response,
            Ok(None) => return None,
            Err(status) => return Some((Err(rpc_error(status)), None)),
        };
        let (term, prev, last) = in_flight.recv().await?;
        match wire::append_response(response) {
            Ok(AppendEntriesResponse::Success) => {
                transport.integrity().acknowledged.record(
                    target,
                    types::term(term),
                    types::position_or_start(last.as_ref()).index,
                );
                Some((Ok(Ok(last)), Some((responses, in_flight, transport))))
            }
            Ok(AppendEntriesResponse::PartialSuccess(matched)) => Some((Ok(Ok(matched)), None)),
            Ok(AppendEntriesResponse::HigherVote(vote)) => Some((Ok(Err(StreamAppendError::HigherVote(vote))), None)),
            Ok(AppendEntriesResponse::Conflict) => match prev {
                Some(prev) => Some((Ok(Err(StreamAppendError::Conflict(prev))), None)),
                None => Some((
                    Err(RPCError::Network(NetworkError::from_string(
                        "the follower reports a conflict at the start of the log",
                    ))),
                    None,
                )),
            },
            Err(error) => Some((Err(RPCError::Network(NetworkError::new(&error))), None)),
        }
    })
}

impl RaftNetworkV2<C> for Network {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let mut message = wire::append_request(rpc);
        let heartbeats = self.transport.integrity().heartbeats().filter(|_| self.traffic == Traffic::Heartbeat);
        message.beat = heartbeats.map(|heartbeats| heartbeats.request_for(self.target));
        // If the peer has been unresponsive, attach the checksum of the last log entry. A peer whose log has diverged
        // (split brain) then detects this and stops, before its response can depose this leader.
        if let Some(log) = self.transport.integrity().wal().filter(|_| !self.transport.is_responsive(self.target)) {
            message.sum = fork::last_checksum(log).await;
        }
        let request = self.transport.request(self.target, message);
        let (started, timing) = (Instant::now(), self.transport.timing());
        let last = self.last_heartbeat.take();
        let result = with_timeout(option.hard_ttl(), self.inspect_rejection(self.client()?.append_once(request))).await;
        // The next heartbeat waits for this response. Don't count that network delay as the leader being late.
        self.last_heartbeat = Some(started + started.elapsed().saturating_sub(timing.heartbeat));
        self.transport.record_rpc_result(self.target, result.as_ref().err());
        if self.traffic == Traffic::Heartbeat {
            self.transport.record_heartbeat(self.target, result.is_ok().then(|| started.elapsed()));
            // Log after the RPC, so that slow log output doesn't delay a late heartbeat further.
            if let Some(last) = last {
                log_if_late(self.target, started - last, timing.heartbeat, timing.rpc);
            }
        }
        let response = result?;
        if let (Some(heartbeats), Some(report)) = (heartbeats, &response.beat) {
            heartbeats.on_response(self.target, report);
        }
        wire::append_response(response).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        // A heartbeat is a single request. Opening a stream for each would cost more than a simple call.
        if self.traffic == Traffic::Heartbeat {
            return stream_append_sequential(self, input, option);
        }
        async move {
            // openraft backs off between requests, but the stream opens before the first request, so back off here.
            match &mut self.reopen {
                Some(backoff) => backoff.wait().await,
                None => self.reopen = Some(REOPEN_BACKOFF),
            }
            let (sent, in_flight) = mpsc::channel(APPENDS_IN_FLIGHT_MAX);
            let requests = send_requests(input, sent, self.target, self.transport.clone());
            let request = self.transport.append_stream_request(self.target, requests);
            let mut client = self.client()?;
            // No timeout: the follower sends the response headers immediately, and the keepalive detects a hang.
            let responses = self.inspect_rejection(client.append(request)).await.map_err(rpc_error)?.into_inner();
            self.reopen = None;
            Ok(read_results(responses, in_flight, self.target, self.transport.clone()).boxed())
        }
        .boxed()
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let request = self.transport.vote_request(self.target, wire::vote_request(rpc));
        let mut client = self.client()?;
        let result = with_timeout(self.transport.timing().rpc, self.inspect_rejection(client.vote(request))).await;
        self.transport.activity_log().on_rpc_result(self.target, result.as_ref().err());
        wire::vote_response(result?).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let request = self.transport.vote_request(self.target, wire::vote_request(rpc));
        let mut client = self.client()?;
        let result = with_timeout(self.transport.timing().rpc, self.inspect_rejection(client.pre_vote(request))).await;
        self.transport.activity_log().on_rpc_result(self.target, result.as_ref().err());
        wire::vote_response(result?).map_err(|error| RPCError::Network(NetworkError::new(&error)))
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
                // openraft requests a new checkpoint as soon as this returns.
                tokio::time::sleep(CHECKPOINT_RETRY_DELAY).await;
                return Err(StreamingError::Unreachable(Unreachable::from_string("the store could not be copied")));
            }
            let transfer = self.transport.start_snapshot_transfer(self.target, Direction::Send);
            let last = types::position_or_start(snapshot.meta.last_log_id.as_ref());
            let sent = send::send(&self.transport, client, self.target, vote, snapshot).await;
            // Remember that the follower has acknowledged the entries in the snapshot. openraft never resends them, so
            // a follower that later loses them must be told that it has lost data.
            if sent.as_ref().is_ok_and(|response| response.vote == vote) {
                self.transport.integrity().acknowledged.record(
                    self.target,
                    types::term(vote.leader_id.term),
                    last.index,
                );
            }
            if sent.is_ok() {
                transfer.succeeded();
            } else {
                drop(transfer);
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
    use quorate_telemetry::capture;

    use super::*;

    #[test]
    fn append_window_grows_with_round_trip_time() {
        assert_eq!([10, 130, 5000].map(|ms| window(Duration::from_millis(ms))), [4, 124, 512]);
    }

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
}
