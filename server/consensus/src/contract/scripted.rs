//! An [`Adapter`] with the real settings, WAL and store, whose peers follow a script. Nothing of `native` runs.
//!
//! Its threads are simulated. So with a paused clock, time passes only while the member is idle.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use prost::Message;
use quorate_format::position::Position;
use quorate_machine::threads;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{Store, apply};
use quorate_wal::Wal;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::{TERM, THIRD_ID};
use crate::adapter::Adapter;
use crate::error::Error;
use crate::storage::checkpoint::{Snapshot, SnapshotDir};
use crate::storage::log_store::LogStore;
use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT};
use crate::types::{self, Peer, TypeConfig as C, Vote};

pub const VOTERS: &[u64] = &[OWN_ID, PEER_ID, THIRD_ID];
/// The heartbeat interval and the lease that follow from the default flags.
pub const HEARTBEAT: Duration = Duration::from_millis(100);
pub const LEASE: Duration = Duration::from_millis(900);
/// Differs from all delays in the settings.
pub const BACKOFF: Duration = Duration::from_millis(330);
/// Longer than any work that waits for no timer.
pub const MARGIN: Duration = Duration::from_millis(30);
const REQUEST_ID: u64 = 7;

type Append = AppendEntriesRequest<C>;
type Response = Result<AppendResult<C>, RPCError<C>>;

pub struct Member {
    pub raft: Adapter,
    pub wal: Wal,
    pub script: watch::Sender<Script>,
    pub store: Store,
    streams: mpsc::Receiver<AppendStream>,
    _fixture: Fixture,
}

/// The peers grant and acknowledge everything. Only the append streams to [`THIRD_ID`] are left to the test.
#[derive(Default)]
pub struct Script {
    pub is_unreachable: bool,
    pub round_trip: Duration,
    /// The snapshot transfers. Each stays alive until openraft cancels or drops it.
    pub snapshots: Vec<Weak<()>>,
    /// The RPCs to [`PEER_ID`].
    sent: Vec<(Rpc, Instant)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rpc {
    PreVote,
    Vote,
    Heartbeat,
    Append,
}

pub struct AppendStream {
    pub requests: BoxStream<'static, Append>,
    pub responses: mpsc::Sender<Response>,
}

impl Member {
    pub async fn leader(voters: &[u64]) -> Self {
        let member = Self::start(voters, true).await;
        member.elect().await;
        member
    }

    pub async fn follower() -> Self {
        let member = Self::start(VOTERS, true).await;
        member.follow().await;
        member
    }

    /// Unless `loads_data` is set, the state machine applies the entries exactly as openraft passes them.
    pub async fn start(voters: &[u64], loads_data: bool) -> Self {
        threads::simulate(|| Duration::from_millis(1));
        let fixture = Fixture::new();
        let (wal, options) = (simulated_wal(&fixture, voters).await, fixture.options(Duration::from_secs(1)));
        let (store, writer) = Store::open(&fixture.dir.path().join("store"), Default::default()).unwrap();
        let log = LogStore::new(wal.clone());
        let mut machine = crate::testing::state_machine(writer, options.snapshot_dir.clone());
        if loads_data {
            machine.replay(&log, 0).await.unwrap();
        }
        let (script, (opened, streams)) = (watch::Sender::<Script>::default(), mpsc::channel(16));
        let raft = Adapter::start(&options, Peers { script: script.clone(), opened }, log, machine).await.unwrap();
        Self { raft, wal, script, store, streams, _fixture: fixture }
    }

    /// Makes this member the leader of term 2. Its first entry has index 2.
    pub async fn elect(&self) {
        self.raft.campaign(false).await.unwrap();
        sleep(2 * HEARTBEAT).await;
        assert_eq!(self.term_and_leader(), (2, OWN_ID));
    }

    /// Makes this member follow [`PEER_ID`] in [`TERM`].
    pub async fn follow(&self) {
        self.raft.on_append(heartbeat(TERM)).await.unwrap().unwrap();
    }

    pub fn term_and_leader(&self) -> (u64, u64) {
        let status = self.raft.watch_role().status();
        (status.term, status.leader)
    }

    pub async fn put(&self, value_bytes: usize) -> Result<apply::Response, Error> {
        let _awaited = self.store.await_response(REQUEST_ID);
        in_time(self.raft.append(put_request(value_bytes), None)).await
    }

    /// Makes this leader's store hang on a put. The WAL isn't affected.
    pub async fn stall_store(&self) {
        // The put is committed well after its fsync, so only its apply gets the latency.
        self.script.send_modify(|script| script.round_trip = 2 * MARGIN);
        timeout(MARGIN, self.put(1)).await.unwrap_err();
        threads::simulate(|| Duration::from_secs(3600));
        sleep(2 * HEARTBEAT).await;
        threads::simulate(|| Duration::from_millis(1));
        self.script.send_modify(|script| script.round_trip = Duration::ZERO);
    }

    /// Returns the times of the RPCs of one kind to [`PEER_ID`].
    pub fn sent(&self, kind: Rpc) -> Vec<Instant> {
        self.script.borrow().sent.iter().filter(|(rpc, _)| *rpc == kind).map(|(_, at)| *at).collect()
    }

    /// Waits until the next heartbeats are sent, and then connects or disconnects the peers.
    pub async fn set_unreachable(&self, is_unreachable: bool) -> Instant {
        let now = Instant::now();
        let is_sent = |script: &Script| script.sent.iter().any(|(rpc, at)| *rpc == Rpc::Heartbeat && *at > now);
        in_time(self.script.subscribe().wait_for(is_sent)).await.unwrap();
        sleep(Duration::from_millis(1)).await;
        self.script.send_modify(|script| script.is_unreachable = is_unreachable);
        Instant::now()
    }

    pub async fn next_stream(&mut self) -> AppendStream {
        in_time(self.streams.recv()).await.unwrap()
    }

    /// Acknowledges appends until [`THIRD_ID`] has caught up, and returns the stream that stays open.
    pub async fn idle_stream(&mut self) -> AppendStream {
        let mut stream = self.next_stream().await;
        loop {
            match timeout(MARGIN, stream.requests.next()).await {
                Ok(Some(append)) => stream.responses.send(Ok(Ok(append.last_log_id()))).await.unwrap(),
                Ok(None) => {
                    drop(stream);
                    stream = self.next_stream().await;
                }
                Err(_) => return stream,
            }
        }
    }
}

/// Creates a WAL that a task writes, because a paused clock wouldn't wait for its thread.
async fn simulated_wal(fixture: &Fixture, voters: &[u64]) -> Wal {
    fixture.create_wal(voters).close().await.unwrap();
    let (wal, _, mut writer) = Wal::open_without_thread(&fixture.dir.path().join("wal"), Default::default()).unwrap();
    tokio::spawn(async move {
        loop {
            sleep(Duration::from_millis(1)).await;
            if writer.has_work() {
                // Takes as long as any simulated blocking call.
                threads::spawn_blocking(|| ()).await.unwrap();
                writer.step();
            }
        }
    });
    wal
}

pub async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(TEST_TIMEOUT, future).await.unwrap()
}

pub fn heartbeat(term: u64) -> Append {
    let vote = types::vote(term, PEER_ID, true).unwrap();
    Append { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
}

/// Returns the first append of the leader of [`TERM`], which has the blank entry 2.
pub fn first_append() -> Append {
    let log_id = types::log_id(Position::new(TERM, 2)).unwrap();
    let entries = vec![types::Entry { log_id, payload: openraft::EntryPayload::Blank }];
    Append { prev_log_id: types::log_id(Position::new(1, 1)), entries, ..heartbeat(TERM) }
}

pub fn put_request(value_bytes: usize) -> Bytes {
    let header = Some(pb::RequestHeader { id: REQUEST_ID, ..Default::default() });
    let put = Some(pb::PutRequest { key: "key".into(), value: vec![0; value_bytes].into(), ..Default::default() });
    pb::InternalRaftRequest { header, put, ..Default::default() }.encode_to_vec().into()
}

pub fn unreachable() -> RPCError<C> {
    RPCError::Unreachable(Unreachable::from_string("connection refused"))
}

#[derive(Clone)]
struct Peers {
    script: watch::Sender<Script>,
    opened: mpsc::Sender<AppendStream>,
}

impl RaftNetworkFactory<C> for Peers {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _: &Peer) -> Client {
        Client { peers: self.clone(), target, append_kind: Rpc::Append }
    }

    async fn new_heartbeat_client(&mut self, target: u64, _: &Peer) -> Client {
        Client { peers: self.clone(), target, append_kind: Rpc::Heartbeat }
    }
}

struct Client {
    peers: Peers,
    target: u64,
    append_kind: Rpc,
}

impl Client {
    async fn call<T>(&self, rpc: Rpc, response: T) -> Result<T, RPCError<C>> {
        if self.target == PEER_ID {
            self.peers.script.send_modify(|script| script.sent.push((rpc, Instant::now())));
        }
        let Script { is_unreachable, round_trip, .. } = *self.peers.script.borrow();
        sleep(round_trip).await;
        if is_unreachable { Err(unreachable()) } else { Ok(response) }
    }
}

impl RaftNetworkV2<C> for Client {
    type SnapshotData = SnapshotDir;

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }

    async fn append_entries(&mut self, append: Append, _: RPCOption) -> Response {
        self.call(self.append_kind, Ok(append.last_log_id())).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Response>, RPCError<C>>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        if (self.target, self.append_kind) != (THIRD_ID, Rpc::Append) {
            return stream_append_sequential(self, input, option);
        }
        let (responses, output) = mpsc::channel(1);
        let opened = self.peers.opened.try_send(AppendStream { requests: input.boxed(), responses });
        future::ready(opened.map(|()| ReceiverStream::new(output).boxed()).map_err(|_| unreachable())).boxed()
    }

    async fn vote(&mut self, request: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        self.call(Rpc::Vote, VoteResponse::new(request.vote, None, true)).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        self.call(Rpc::PreVote, VoteResponse::new(request.vote, None, true)).await
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let transfer = Arc::new(());
        self.peers.script.send_modify(|script| script.snapshots.push(Arc::downgrade(&transfer)));
        Err(StreamingError::Closed(cancel.await))
    }
}
