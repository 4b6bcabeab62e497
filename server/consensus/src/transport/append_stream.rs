//! Pipelines appends to a follower, and matches its responses with them.

use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use prost::Message;
use quorate_member::wakeups;
use quorate_proto::peer::{AppendRequest, AppendResponse};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::network::rpc_error;
use super::{C, Transport, framed, wire};
use crate::integrity::fork;
use crate::storage::log_store::APPEND_LIMIT_BYTES;
use crate::types::{self, LogId};

/// Maximum number of unacknowledged appends to a follower on a LAN. Entries that wait for a free slot are batched into
/// one append, so a higher limit would only produce smaller batches.
const APPENDS_IN_FLIGHT: usize = 4;
/// The same while appends are large, as during catch-up. Waiting would then not enlarge them, and the follower would
/// write only a few of them per fsync.
const LARGE_APPENDS_IN_FLIGHT: usize = 16;
const LARGE_APPEND_BYTES: usize = APPEND_LIMIT_BYTES / 2;
/// Round-trip times up to this count as LAN latency, because load alone can cause such delays.
const LAN_ROUND_TRIP: Duration = Duration::from_millis(10);
/// Upper bound of the pipelining window at any latency.
pub const APPENDS_IN_FLIGHT_MAX: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Grpc,
    Framed,
}

/// An append in flight: the leader's term, the previous log ID and the last log ID.
type InFlight = (u64, Option<LogId>, Option<LogId>);

/// Returns the pipelining window: the maximum number of appends in flight. It grows by one per millisecond above
/// [`LAN_ROUND_TRIP`], so that writes don't queue behind earlier round trips.
fn window(round_trip: Duration, last_append_bytes: usize) -> usize {
    let on_lan = if last_append_bytes < LARGE_APPEND_BYTES { APPENDS_IN_FLIGHT } else { LARGE_APPENDS_IN_FLIGHT };
    on_lan.saturating_add(round_trip.saturating_sub(LAN_ROUND_TRIP).as_millis() as usize).min(APPENDS_IN_FLIGHT_MAX)
}

/// Returns the request side of an append stream. Records each request that gets a response in `sent`.
pub fn send_requests<S>(
    input: S,
    sent: mpsc::Sender<InFlight>,
    target: u64,
    transport: Transport,
    protocol: Protocol,
) -> impl Stream<Item = AppendRequest>
where
    S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
{
    let state = (input, sent, transport, None, 0);
    futures::stream::unfold(state, move |(mut input, sent, transport, last_sent, last_bytes)| async move {
        // Wait for a free slot in the window before pulling the next request, so that it batches as many entries as
        // possible.
        let window = window(transport.round_trip(target), last_bytes);
        drop(sent.reserve_many(APPENDS_IN_FLIGHT_MAX + 1 - window).await.ok()?);
        let permit = sent.clone().reserve_owned().await.ok()?;
        let request = tokio::select! {
            biased;
            // The response stream is closed. Don't read more entries: they may have been purged.
            () = sent.closed() => None,
            request = input.next() => request,
        }?;
        let (prev, last) = (request.prev_log_id, request.last_log_id());
        let (term, request) = (request.vote.leader_id.term, wire::append_request(request));
        if protocol == Protocol::Grpc || framed::appends::has_response(&request, Option::is_none(&last_sent)) {
            permit.send((term, prev, last));
        }
        // Attach the previous entry's checksum for split brain detection, unless this stream sent that entry.
        let sum = match (transport.integrity().wal(), prev.filter(|_| Some(prev) != last_sent)) {
            (Some(log), Some(prev)) => fork::checksum_at(log, types::position(&prev)).await,
            _ => None,
        };
        let bytes = request.encoded_len();
        Some((AppendRequest { sum, ..request }, (input, sent, transport, Some(last), bytes)))
    })
}

/// Pulls each requested item of `input` in a task, which completes even if the returned stream isn't polled again.
///
/// HTTP/2 flow control can suspend a request stream for as long as the follower hangs. openraft holds a lock while it
/// reads entries for a request, and a purge of the log waits for that lock.
pub fn pull_in_tasks<T: Send + 'static>(
    input: impl Stream<Item = T> + Send + 'static,
) -> impl Stream<Item = T> + Send + Unpin {
    let pull = |input: BoxStream<'static, T>| async {
        let (item, input) = AbortOnDropHandle::new(tokio::spawn(input.into_future())).await.ok()?;
        Some((item?, input))
    };
    futures::stream::unfold(input.boxed(), pull).boxed()
}

/// Awaits a response, polling `should_abort` every `poll_interval`. Returns `None` once that is true.
async fn await_unless<T>(
    response: impl Future<Output = T>,
    poll_interval: Duration,
    mut should_abort: impl FnMut() -> bool,
) -> Option<T> {
    tokio::pin!(response);
    loop {
        match tokio::time::timeout(wakeups::next(poll_interval), &mut response).await {
            Ok(response) => return Some(response),
            Err(_) if should_abort() => return None,
            Err(_) => {}
        }
    }
}

/// Returns whether to abort a stream whose follower has owed a response for `silent_ticks`, which are an election timeout
/// apart.
fn is_stalled(transport: &Transport, protocol: Protocol, silent_ticks: u32) -> bool {
    let is_full = || transport.integrity().heartbeats().is_some_and(|state| state.is_full(transport.own_id()));
    match protocol {
        // Return to gRPC, whose pings distinguish a slow disk from a lost connection.
        Protocol::Framed => silent_ticks >= 2,
        // openraft doesn't purge entries that are in flight, so a leader with a full disk could never free WAL space.
        Protocol::Grpc => silent_ticks >= 10 && is_full(),
    }
}

/// Returns the response side of an append stream, and records the follower's acknowledgements. Ends after the first
/// append that isn't fully accepted.
///
/// openraft polls it to its end, even after a leader change. So it must end although the follower is silent.
pub fn read_results(
    responses: impl Stream<Item = Result<AppendResponse, tonic::Status>> + Unpin,
    in_flight: mpsc::Receiver<InFlight>,
    target: u64,
    transport: Transport,
    protocol: Protocol,
) -> impl Stream<Item = Result<AppendResult<C>, RPCError<C>>> {
    let own_term = |transport: &Transport| Some(transport.integrity().wal()?.state()?.term);
    let opened_in = own_term(&transport);
    futures::stream::unfold(Some((responses, in_flight, transport)), move |state| async move {
        let (mut responses, mut in_flight, transport) = state?;
        let mut silent_ticks = 0;
        let should_abort = || {
            // After the last request, the follower owes the end of the stream.
            silent_ticks += u32::from(!in_flight.is_empty() || in_flight.is_closed());
            is_stalled(&transport, protocol, silent_ticks) || own_term(&transport) != opened_in
        };
        let Some(response) = await_unless(responses.next(), transport.timing().rpc, should_abort).await else {
            let reason = "the follower acknowledges nothing";
            return Some((Err(RPCError::Network(NetworkError::from_string(reason))), None));
        };
        let response = match response? {
            Ok(response) => response,
            Err(status) => return Some((Err(rpc_error(status)), None)),
        };
        let (term, prev, last) = in_flight.recv().await?;
        match wire::append_response(response, prev, last) {
            Ok(Ok(matched)) if matched == last => {
                transport.integrity().acknowledged.record(
                    target,
                    types::term(term),
                    types::position_or_start(last.as_ref()).index,
                );
                Some((Ok(Ok(last)), Some((responses, in_flight, transport))))
            }
            Ok(result) => Some((Ok(result), None)),
            Err(error) => Some((Err(RPCError::Network(NetworkError::new(&error))), None)),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;
    use openraft::storage::RaftLogStorage;
    use quorate_store::backend::MemoryBackend;
    use quorate_store::{self as store, Store};

    use super::*;
    use crate::integrity::heartbeat_state::HeartbeatState;
    use crate::integrity::state::Integrity;
    use crate::storage::log_store::LogStore;
    use crate::transport::peer::tests::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT, transport};

    #[test]
    fn append_window_grows_with_round_trip_time_and_append_size() {
        assert_eq!([10, 130, 5000].map(|ms| window(Duration::from_millis(ms), 300)), [4, 124, 512]);
        assert_eq!(window(Duration::ZERO, APPEND_LIMIT_BYTES), 16);
    }

    #[tokio::test]
    async fn leader_with_full_disk_aborts_stalled_append_stream() {
        let (store, _writer) = Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap();
        let heartbeats = Arc::new(HeartbeatState::new(OWN_ID, store, || 1));
        let fixture = Fixture::new();
        let integrity = Integrity::new(OWN_ID, fixture.create_wal(&[OWN_ID]), heartbeats.clone());
        let transport = transport(Duration::from_millis(1)).with_integrity(Arc::new(integrity));
        let (sent, in_flight) = mpsc::channel(1);
        let results = read_results(futures::stream::pending(), in_flight, PEER_ID, transport, Protocol::Grpc);
        tokio::pin!(results);
        sent.send((4, None, None)).await.unwrap();
        let aborted = tokio::time::timeout(Duration::from_millis(100), results.next()).await;
        assert!(aborted.is_err(), "there is space for the log");
        heartbeats.set_disk_full(true);
        assert!(matches!(tokio::time::timeout(TEST_TIMEOUT, results.next()).await.unwrap(), Some(Err(_))));
        assert!(results.next().await.is_none() && sent.is_closed());
    }

    #[tokio::test]
    async fn deposed_leader_aborts_silent_append_stream() {
        let (store, _writer) = Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap();
        let fixture = Fixture::new();
        let wal = fixture.create_wal(&[OWN_ID]);
        let integrity = Integrity::new(OWN_ID, wal.clone(), Arc::new(HeartbeatState::new(OWN_ID, store, || 1)));
        let transport = transport(Duration::from_millis(1)).with_integrity(Arc::new(integrity));
        let (_sent, in_flight) = mpsc::channel(1);
        let results = read_results(futures::stream::pending(), in_flight, PEER_ID, transport, Protocol::Grpc);
        LogStore::new(wal).save_vote(&types::vote(5, PEER_ID, true).unwrap()).await.unwrap();
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT, results.count()).await, Ok(1));
    }

    #[tokio::test]
    async fn framed_stream_is_aborted_if_follower_ignores_its_end() {
        let (_, in_flight) = mpsc::channel(1);
        let transport = transport(Duration::from_millis(1));
        let results = read_results(futures::stream::pending(), in_flight, PEER_ID, transport, Protocol::Framed);
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT, results.count()).await, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn suspended_stream_completes_only_requested_read() {
        let (done, mut reads) = mpsc::channel(2);
        let input = futures::stream::repeat(()).then(|()| tokio::task::yield_now());
        let mut requests = pull_in_tasks(input.map(move |()| done.try_send(()).unwrap()));
        assert_eq!(requests.next().now_or_never(), None);
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT, reads.recv()).await, Ok(Some(())));
        assert!(tokio::time::timeout(TEST_TIMEOUT, reads.recv()).await.is_err());
        assert_eq!(requests.next().now_or_never(), Some(Some(())));
    }

    #[tokio::test]
    async fn silent_framed_stream_is_aborted_only_with_appends_in_flight() {
        let (sent, in_flight) = mpsc::channel(1);
        let transport = transport(Duration::from_millis(1));
        let results = read_results(futures::stream::pending(), in_flight, PEER_ID, transport, Protocol::Framed);
        tokio::pin!(results);
        assert!(tokio::time::timeout(Duration::from_millis(20), results.next()).await.is_err());
        sent.send((4, None, None)).await.unwrap();
        assert!(matches!(tokio::time::timeout(TEST_TIMEOUT, results.next()).await.unwrap(), Some(Err(_))));
    }
}
