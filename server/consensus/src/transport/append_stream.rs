//! Pipelines appends to a follower, and matches its responses with them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use prost::Message;
use quorate_machine::mark;
use quorate_member::wakeups;
use quorate_proto::peer::{AppendRequest, AppendResponse};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::network::rpc_error;
use super::{C, Transport, framed, probe, wire};
use crate::integrity::fork;
use crate::storage::log_store::APPEND_LIMIT_BYTES;
use crate::types::{self, Entry, LogId, Proposal};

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
const APPENDS_IN_FLIGHT_MAX: usize = 512;
/// Resending less data than this is faster than asking the follower whether it needs it.
const MAX_RESENT_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Grpc,
    Framed,
}

/// An append that awaits its response.
#[derive(Default)]
struct InFlight {
    term: u64,
    prev: Option<LogId>,
    last: Option<LogId>,
}

/// Returns the pipelining window: the maximum number of appends in flight. It grows by one per millisecond above
/// [`LAN_ROUND_TRIP`], so that writes don't queue behind earlier round trips.
fn window(round_trip: Duration, last_append_bytes: usize) -> usize {
    let on_lan = if last_append_bytes < LARGE_APPEND_BYTES { APPENDS_IN_FLIGHT } else { LARGE_APPENDS_IN_FLIGHT };
    on_lan.saturating_add(round_trip.saturating_sub(LAN_ROUND_TRIP).as_millis() as usize).min(APPENDS_IN_FLIGHT_MAX)
}

/// Returns the two sides of one append stream.
pub fn pipeline(transport: Transport, target: u64, protocol: Protocol) -> (Sender, Receiver) {
    let ((sent, in_flight), (responses, responded)) = (mpsc::channel(APPENDS_IN_FLIGHT_MAX), watch::channel(0));
    let receiver = Receiver {
        opened_in: own_term(&transport),
        transport: transport.clone(),
        target,
        protocol,
        in_flight,
        responses,
        has_ping_response: Arc::default(),
    };
    (Sender { transport, target, protocol, sent, awaited: 0, responded, last: None, last_bytes: 0 }, receiver)
}

pub struct Sender {
    transport: Transport,
    target: u64,
    protocol: Protocol,
    sent: mpsc::Sender<InFlight>,
    /// Number of appends so far that get a response, and of those that have got it.
    awaited: usize,
    responded: watch::Receiver<usize>,
    /// The end and size of the previous append.
    last: Option<LogId>,
    last_bytes: usize,
}

impl Sender {
    pub fn requests(
        self,
        input: impl Stream<Item = AppendEntriesRequest<C>> + Unpin,
    ) -> impl Stream<Item = AppendRequest> {
        futures::stream::unfold((self, input), |(mut sender, mut input)| async move {
            // The later openraft builds an append, the more entries it has.
            sender.wait_for_window().await?;
            let append = tokio::select! {
                biased;
                // The response stream is closed. Don't read more entries: they may have been purged.
                () = sender.sent.closed() => None,
                append = input.next() => append,
            }?;
            Some((sender.encode(append).await?, (sender, input)))
        })
    }

    async fn wait_for_window(&mut self) -> Option<()> {
        let window = window(self.transport.round_trip(self.target), self.last_bytes);
        self.responded.wait_for(|responded| self.awaited - responded < window).await.ok().map(drop)
    }

    /// Returns the follower's commit index, if its log matches this member's there.
    async fn shared_index(&self) -> Option<u64> {
        let committed = probe::committed(&self.transport, self.target).await?;
        (self.transport.integrity().wal()?.term_of(committed.index)? == committed.term).then_some(committed.index)
    }

    async fn encode(&mut self, mut append: AppendEntriesRequest<C>) -> Option<AppendRequest> {
        // If a new leader can't reach a follower at first, openraft later bisects the log, with one stream and up to
        // 1 MiB for each step. The follower still checks the previous entry.
        if (self.protocol, self.awaited) == (Protocol::Grpc, 0)
            && append.entries.iter().map(request_bytes).sum::<usize>() > MAX_RESENT_BYTES
            && let Some(shared) = self.shared_index().await
        {
            skip_through(&mut append, shared);
        }
        let (term, prev, last) = (types::term(append.vote.leader_id.term), append.prev_log_id, append.last_log_id());
        let mut request = wire::append_request(append);
        if self.protocol == Protocol::Grpc || framed::appends::has_response(&request, self.awaited == 0) {
            self.sent.send(InFlight { term, prev, last }).await.ok()?;
            self.awaited += 1;
        }
        // Attach a checksum for split brain detection, unless this stream sent the previous entry.
        if prev != self.last
            && let Some((wal, prev)) = self.transport.integrity().wal().zip(prev)
        {
            request.sum = fork::checksum_through(wal, types::position(&prev).index).await;
        }
        (self.last, self.last_bytes) = (last, request.encoded_len());
        Some(request)
    }
}

fn request_bytes(entry: &Entry) -> usize {
    if let EntryPayload::Normal(Proposal(data)) = &entry.payload { data.len() } else { 0 }
}

fn skip_through(append: &mut AppendEntriesRequest<C>, index: u64) {
    let count = append.entries.partition_point(|entry| types::position(&entry.log_id).index <= index);
    if let Some(skipped) = append.entries.drain(..count).next_back() {
        append.prev_log_id = Some(skipped.log_id);
    }
}

pub struct Receiver {
    transport: Transport,
    target: u64,
    protocol: Protocol,
    opened_in: Option<u64>,
    in_flight: mpsc::Receiver<InFlight>,
    responses: watch::Sender<usize>,
    /// Whether a framed connection has shown since the last tick that it still works.
    pub has_ping_response: Arc<AtomicBool>,
}

impl Receiver {
    /// Records the follower's acknowledgements. Ends after the first append that isn't fully accepted.
    ///
    /// openraft polls the stream to its end, even after a leader change. So it must end although the follower is silent.
    pub fn results(
        self,
        responses: impl Stream<Item = Result<AppendResponse, tonic::Status>> + Unpin,
    ) -> impl Stream<Item = Result<AppendResult<C>, RPCError<C>>> {
        futures::stream::unfold(Some((self, responses)), |state| async move {
            let (mut receiver, mut responses) = state?;
            let response = match receiver.next_response(&mut responses).await? {
                Ok(response) => response,
                Err(error) => return Some((Err(error), None)),
            };
            let InFlight { term, prev, last } = receiver.in_flight.recv().await?;
            match wire::append_response(response, prev, last) {
                Ok(Ok(matched)) if matched == last => {
                    let index = types::position_or_start(last.as_ref()).index;
                    receiver.transport.integrity().acknowledged.record(receiver.target, term, index);
                    receiver.responses.send_modify(|count| *count += 1);
                    Some((Ok(Ok(last)), Some((receiver, responses))))
                }
                result => Some((result.map_err(|error| RPCError::Network(NetworkError::new(&error))), None)),
            }
        })
    }

    async fn next_response(
        &self,
        responses: &mut (impl Stream<Item = Result<AppendResponse, tonic::Status>> + Unpin),
    ) -> Option<Result<AppendResponse, RPCError<C>>> {
        let mut silent_ticks = 0;
        loop {
            // A new leader doesn't know the follower's position before the first response.
            if (silent_ticks > 0 || *self.responses.borrow() > 0) && self.delays_overdue_purge() {
                return Some(Err(RPCError::Network(NetworkError::from_string(
                    "the follower lags beyond the WAL's limit",
                ))));
            }
            let tick = wakeups::next(self.transport.timing().rpc);
            if let Ok(response) = tokio::time::timeout(tick, responses.next()).await {
                return Some(response?.map_err(rpc_error));
            }
            // On a slow link, the next stream would only send the same entries again.
            if self.has_ping_response.swap(false, Ordering::Relaxed) && !self.has_full_disk() {
                silent_ticks = 0;
            }
            // After the last request, the follower owes the end of the stream.
            silent_ticks += u32::from(!self.in_flight.is_empty() || self.in_flight.is_closed());
            if self.is_stalled(silent_ticks) || own_term(&self.transport) != self.opened_in {
                mark!("raft: silent append stream is aborted");
                return Some(Err(RPCError::Network(NetworkError::from_string("the follower acknowledges nothing"))));
            }
        }
    }

    /// Returns whether to abort a stream whose follower has owed a response for `silent_ticks`, which are an election
    /// timeout apart.
    fn is_stalled(&self, silent_ticks: u32) -> bool {
        match self.protocol {
            // Return to gRPC, whose pings get responses even while appends wait for a slow disk.
            Protocol::Framed => silent_ticks >= 2,
            // openraft doesn't purge entries that are in flight, so a leader with a full disk could never free WAL space.
            Protocol::Grpc => silent_ticks >= 10 && self.has_full_disk(),
        }
    }

    fn delays_overdue_purge(&self) -> bool {
        let (index, integrity) = (self.transport.overdue_purge.load(Ordering::Relaxed), self.transport.integrity());
        integrity.acknowledged.get(self.target).index < index
            && integrity.wal().is_some_and(|wal| wal.purged().index < index)
    }

    fn has_full_disk(&self) -> bool {
        self.transport.integrity().heartbeats().is_some_and(|state| state.is_full(self.transport.own_id()))
    }
}

fn own_term(transport: &Transport) -> Option<u64> {
    Some(transport.integrity().wal()?.state()?.term)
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

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};
    use openraft::storage::RaftLogStorage;
    use quorate_store::backend::MemoryBackend;
    use quorate_store::{self as store, Store};

    use super::*;
    use crate::integrity::heartbeat_state::HeartbeatState;
    use crate::integrity::state::Integrity;
    use crate::storage::log_store::LogStore;
    use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT, transport};

    #[test]
    fn append_window_grows_with_round_trip_time_and_append_size() {
        assert_eq!([10, 130, 5000].map(|ms| window(Duration::from_millis(ms), 300)), [4, 124, 512]);
        assert_eq!(window(Duration::ZERO, APPEND_LIMIT_BYTES), 16);
    }

    #[tokio::test]
    async fn leader_with_full_disk_aborts_stalled_append_stream() {
        assert_aborted_only_with_full_disk(Protocol::Grpc).await;
    }

    #[tokio::test]
    async fn ping_responses_keep_framed_stream_open_unless_disk_is_full() {
        assert_aborted_only_with_full_disk(Protocol::Framed).await;
    }

    async fn assert_aborted_only_with_full_disk(protocol: Protocol) {
        let (store, _writer) = Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap();
        let heartbeats = Arc::new(HeartbeatState::new(OWN_ID, store, || 1));
        let fixture = Fixture::new();
        let integrity = Integrity::new(OWN_ID, fixture.create_wal(&[OWN_ID]), heartbeats.clone());
        let transport = transport(Duration::from_millis(1)).with_integrity(Arc::new(integrity));
        let (sender, receiver) = pipeline(transport, PEER_ID, protocol);
        let has_ping_response = receiver.has_ping_response.clone();
        let results = receiver.results(futures::stream::poll_fn(|_| {
            has_ping_response.store(protocol == Protocol::Framed, Ordering::Relaxed);
            std::task::Poll::Pending
        }));
        tokio::pin!(results);
        sender.sent.send(InFlight::default()).await.unwrap();
        let aborted = tokio::time::timeout(Duration::from_millis(100), results.next()).await;
        assert!(aborted.is_err(), "there is space for the log");
        heartbeats.set_disk_full(true);
        assert!(matches!(tokio::time::timeout(TEST_TIMEOUT, results.next()).await.unwrap(), Some(Err(_))));
        assert!(results.next().await.is_none() && sender.sent.is_closed());
    }

    #[tokio::test]
    async fn deposed_leader_aborts_silent_append_stream() {
        let (store, _writer) = Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap();
        let fixture = Fixture::new();
        let wal = fixture.create_wal(&[OWN_ID]);
        let integrity = Integrity::new(OWN_ID, wal.clone(), Arc::new(HeartbeatState::new(OWN_ID, store, || 1)));
        let transport = transport(Duration::from_millis(1)).with_integrity(Arc::new(integrity));
        let (_sender, receiver) = pipeline(transport, PEER_ID, Protocol::Grpc);
        let results = receiver.results(futures::stream::pending());
        LogStore::new(wal).save_vote(&types::vote(5, PEER_ID, true).unwrap()).await.unwrap();
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT, results.count()).await, Ok(1));
    }

    #[tokio::test]
    async fn framed_stream_is_aborted_if_follower_ignores_its_end() {
        let transport = transport(Duration::from_millis(1));
        let (_, receiver) = pipeline(transport, PEER_ID, Protocol::Framed);
        let results = receiver.results(futures::stream::pending());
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
        let transport = transport(Duration::from_millis(1));
        let (sender, receiver) = pipeline(transport, PEER_ID, Protocol::Framed);
        let results = receiver.results(futures::stream::pending());
        tokio::pin!(results);
        assert!(tokio::time::timeout(Duration::from_millis(20), results.next()).await.is_err());
        sender.sent.send(InFlight::default()).await.unwrap();
        assert!(matches!(tokio::time::timeout(TEST_TIMEOUT, results.next()).await.unwrap(), Some(Err(_))));
    }

    #[tokio::test]
    async fn each_response_frees_one_slot_of_window() {
        let (sender, receiver) = pipeline(transport(TEST_TIMEOUT), PEER_ID, Protocol::Grpc);
        let vote = types::vote(2, OWN_ID, true).unwrap();
        let append = || AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let mut requests = Box::pin(sender.requests(futures::stream::repeat_with(append)));
        let mut results =
            Box::pin(receiver.results(futures::stream::repeat(wire::append_response_to_wire(Ok(None))).map(Ok)));
        for expected in [APPENDS_IN_FLIGHT, 1, 1] {
            assert_eq!(std::iter::from_fn(|| requests.next().now_or_never()).count(), expected);
            assert!(results.next().await.unwrap().is_ok());
        }
    }
}
