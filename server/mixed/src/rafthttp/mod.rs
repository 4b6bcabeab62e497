//! etcd's peer protocol, on HTTP/1.1.
//!
//! Each member requests two endless responses from each peer, and reads that peer's Raft messages from them. Messages
//! for a peer that has no such stream open are POSTed one by one.
//!
//! - [`local`]: this member's headers, and the checks of its peers' headers.
//! - [`peer`]: the state and the tasks for one peer. [`client`] has its connections, and [`queue`] its unsent messages.
//! - [`routes`]: the handlers. [`stream`], [`frame`]: the encoding of streams.
//! - [`upload`], [`snapshot`]: sending and receiving a snapshot. [`forward`]: the requests that only the leader serves.
//! - [`digest`]: the comparison before a finalization. [`space`]: a snapshot that doesn't fit.

mod client;
mod digest;
mod error;
mod forward;
mod frame;
mod local;
mod peer;
mod queue;
mod routes;
mod snapshot;
mod space;
mod stall;
mod stream;
mod upload;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_consensus::{self as consensus, Identity, Observer, Timing};
use quorate_format::position::Position;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_store::{self as store, Store};
use quorate_tls::net::dial::Dialer;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::DropGuard;

pub(crate) use self::client::IDLE_CONNECTIONS_MAX;
pub use self::error::Error;
use self::local::Local;
use self::peer::Peer;
pub use self::routes::finalized_router;
pub use self::snapshot::ReceivedSnapshot;
use self::stream::Stream;
use crate::message::Message;

/// With this many peers, senders that aren't known members are refused.
const PEERS_MAX: usize = 128;

pub struct Options {
    pub identity: Identity,
    pub timing: Timing,
    pub dial: Dialer,
    pub observer: Arc<dyn Observer>,
    pub store: Store,
    pub store_options: store::Options,
    /// Must be on the store's file system.
    pub snapshot_dir: PathBuf,
    pub state: watch::Receiver<TakeoverState>,
}

#[derive(Debug)]
pub enum Event {
    Message(Message),
    Snapshot(Message, Box<ReceivedSnapshot>),
    /// `index` is `None` if the transfer failed.
    SnapshotSent {
        to: u64,
        index: Option<u64>,
    },
    /// Messages to this peer may have been lost.
    Unreachable(u64),
    /// A peer has applied this member's removal.
    Removed,
    /// A peer knows that the finalize entry at this position is committed.
    Finalized(Position),
    /// This member can't follow the cluster, for this reason.
    Fatal(String),
}

#[derive(Debug, Clone, Copy)]
pub struct PeerInfo {
    pub is_quorate: bool,
    pub version: EtcdVersion,
    /// When the peer's stream to this member began. `None` while there is none.
    pub active_since: Option<Instant>,
    /// etcd and earlier releases never report it.
    pub has_full_disk: bool,
}

/// Clones are cheap. Dropping the last one stops the transport.
#[derive(Clone)]
pub struct Transport(Arc<Inner>);

struct Inner {
    local: Arc<Local>,
    peers: Mutex<BTreeMap<u64, Arc<Peer>>>,
    /// Cancels the latest incoming snapshot.
    incoming_snapshot: Mutex<Option<DropGuard>>,
    is_muted: AtomicBool,
    _stop: DropGuard,
}

impl Transport {
    pub fn new(options: Options, events: mpsc::Sender<Event>) -> Self {
        let local = Arc::new(Local::new(options, events));
        let _stop = local.stop.clone().drop_guard();
        let (peers, incoming_snapshot, is_muted) = Default::default();
        Self(Arc::new(Inner { local, peers, incoming_snapshot, is_muted, _stop }))
    }

    /// Sets the applied members. The list may be stale, so a peer that it lacks stays until the store has its removal.
    pub fn set_members(&self, members: &[consensus::Member]) {
        let (local, mut peers) = (&self.0.local, self.0.peers.lock());
        for (_, removed) in peers.extract_if(.., |id, _| local.options.store.is_removed_member(*id)) {
            removed.stop.cancel();
        }
        for consensus::Member { id, peer_urls, is_learner: _ } in members {
            if *id == local.id() {
                local.set_urls(peer_urls);
            } else if let Some(peer) = peers.get(id) {
                peer.client.set_urls(peer_urls);
            } else {
                peers.insert(*id, Peer::start(local.clone(), *id, peer_urls));
            }
        }
    }

    /// Never blocks, and may drop the message.
    pub fn send(&self, message: Message) {
        if !self.0.local.is_withheld(&message)
            && !self.is_muted()
            && let Ok(peer) = self.peer(message.to)
        {
            peer.send(message);
        }
    }

    /// Makes [`send`](Self::send) drop all messages. The connections stay open.
    pub fn set_muted(&self, is_muted: bool) {
        self.0.is_muted.store(is_muted, Ordering::Relaxed);
    }

    pub fn is_muted(&self) -> bool {
        self.0.is_muted.load(Ordering::Relaxed)
    }

    pub fn is_unreachable(&self, id: u64) -> bool {
        self.peer(id).is_ok_and(|peer| peer.is_unreachable())
    }

    pub fn has_stream(&self, id: u64) -> bool {
        self.peer(id).is_ok_and(|peer| peer.has_stream())
    }

    /// Tells the peers whether this member's disk is full.
    pub fn set_disk_full(&self, is_full: bool) {
        self.0.local.has_full_disk.send_if_modified(|known| std::mem::replace(known, is_full) != is_full);
    }

    /// Returns the peers that have been in contact since the start, as last seen.
    pub fn peers(&self) -> BTreeMap<u64, PeerInfo> {
        self.0.peers.lock().iter().filter_map(|(id, peer)| Some((*id, peer.info()?))).collect()
    }

    /// Like [`Self::peers`], for one peer.
    pub fn peer_info(&self, id: u64) -> Option<PeerInfo> {
        self.0.peers.lock().get(&id)?.info()
    }

    pub fn has_met_etcd(&self) -> bool {
        self.0.local.has_met_etcd.load(Ordering::SeqCst)
    }

    /// Ends all tasks and snapshot transfers. Streams end after their queued messages.
    pub fn stop(&self) {
        self.0.local.stop.cancel();
    }

    fn peer(&self, id: u64) -> Result<Arc<Peer>, Error> {
        self.0.peers.lock().get(&id).cloned().ok_or(Error::NoUrl)
    }

    /// Returns the sender of a request. It may be a member whose addition this member hasn't applied yet.
    fn peer_or_start(&self, id: u64, urls: &[String]) -> Result<Arc<Peer>, Error> {
        let (local, mut peers) = (&self.0.local, self.0.peers.lock());
        // Checked under the lock, so that a concurrent `set_members` can't miss the peer.
        if local.options.store.is_removed_member(id) {
            return Err(Error::SenderRemoved);
        }
        if peers.len() >= PEERS_MAX && !peers.contains_key(&id) {
            return Err(Error::Invalid("too many unknown senders"));
        }
        let peer = peers.entry(id).or_insert_with(|| Peer::start(local.clone(), id, urls));
        peer.client.set_urls_if_none(urls);
        Ok(peer.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::Router;
    use axum::body::Body;
    use http::{Request, StatusCode};
    use quorate_consensus::{LeaseOp, NoopObserver};
    use quorate_proto::raftpb;
    use quorate_store::backend::MemoryBackend;
    use tokio::net::TcpListener;

    use super::local::Server;
    use super::*;
    use crate::message::Kind;

    const VERSION: EtcdVersion = EtcdVersion::new(3, 6, 8);
    const TIMEOUT: Duration = Duration::from_secs(60);

    struct Node {
        member: consensus::Member,
        transport: Transport,
        events: mpsc::Receiver<Event>,
        state: watch::Sender<TakeoverState>,
    }

    impl Node {
        async fn start(cluster_id: u64, member_id: u64) -> Self {
            Self::start_with(cluster_id, member_id, Timing::new(Duration::from_millis(100), TIMEOUT)).await
        }

        async fn start_with(cluster_id: u64, member_id: u64, timing: Timing) -> Self {
            let state = watch::Sender::new(TakeoverState { etcd_version: VERSION, finalized: None });
            let (sender, events) = mpsc::channel(64);
            let options = Options {
                identity: Identity { cluster_id, member_id },
                timing,
                dial: Dialer::default(),
                observer: Arc::new(NoopObserver),
                store: Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap().0,
                store_options: store::Options::default(),
                snapshot_dir: PathBuf::new(),
                state: state.subscribe(),
            };
            let transport = Transport::new(options, sender);
            Self { member: serve(member_id, transport.router_with(Router::new())).await, transport, events, state }
        }

        /// Skips [`Event::Unreachable`].
        async fn event(&mut self) -> Event {
            loop {
                match tokio::time::timeout(TIMEOUT, self.events.recv()).await.unwrap().unwrap() {
                    Event::Unreachable(_) => {}
                    event => return event,
                }
            }
        }

        fn add(&self, member: &consensus::Member) -> Arc<Peer> {
            self.transport.set_members(&[self.member.clone(), member.clone()]);
            self.transport.peer(member.id).unwrap()
        }

        async fn failed_post(&self, member: &consensus::Member) -> Error {
            let request = client::post(routes::MESSAGE_PATH, &append(member.id)).unwrap();
            self.add(member).client.call(request).await.unwrap_err()
        }
    }

    async fn serve(id: u64, router: Router) -> consensus::Member {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer_urls = vec![format!("http://{}", listener.local_addr().unwrap())];
        tokio::spawn(axum::serve(listener, router).into_future());
        consensus::Member { id, peer_urls, is_learner: false }
    }

    fn append(to: u64) -> Message {
        Message { kind: Kind::App as i32, to, ..Message::default() }
    }

    #[tokio::test]
    async fn joiner_without_members_responds_to_its_leader() {
        let (mut leader, mut joiner) = (Node::start(7, 1).await, Node::start(7, 2).await);
        joiner.member.peer_urls.insert(0, "unusable://first".to_owned());
        leader.add(&joiner.member);
        leader.transport.send(append(2));
        assert!(matches!(joiner.event().await, Event::Message(message) if message == append(2)));
        joiner.transport.set_members(&[]);
        joiner.transport.send(append(1));
        assert!(matches!(leader.event().await, Event::Message(message) if message == append(1)));
        assert!(matches!(joiner.transport.peers()[&1], PeerInfo { is_quorate: true, version: VERSION, .. }));
    }

    #[tokio::test]
    async fn messages_are_dropped_only_while_muted() {
        let node = Node::start(7, 1).await;
        let peer = node.add(&serve(2, Router::new()).await);
        let stream = peer.clone().open_stream(Stream::Message, Server { is_quorate: false, version: VERSION });
        for (index, is_muted) in [(1, true), (2, false)] {
            node.transport.set_muted(is_muted);
            node.transport.send(Message { index, ..append(2) });
        }
        assert_eq!(frame::Reader::new(stream, TIMEOUT, peer.meter.clone()).message().await.unwrap().index, 2);
    }

    #[tokio::test]
    async fn stream_is_requested_although_proxy_rejects_probe_or_closes_connection() {
        for status in [StatusCode::OK, StatusCode::NOT_FOUND, StatusCode::SERVICE_UNAVAILABLE] {
            let (node, (sender, mut requests)) = (Node::start(7, 1).await, mpsc::channel(1));
            let probe = axum::routing::get(move || std::future::ready((status, [("connection", "close")])));
            let stream = move || async move { sender.send(()).await.unwrap_or_default() };
            node.add(&serve(2, Router::new().route(routes::PROBING_PATH, probe).fallback(stream)).await);
            tokio::time::timeout(TIMEOUT, requests.recv()).await.unwrap().unwrap();
        }
    }

    fn silent_stream() -> Body {
        Body::from_stream(futures::stream::pending::<std::io::Result<Vec<u8>>>())
    }

    /// Adds a peer that serves the streams sent to the channel in turn, and refuses other requests. The first is silent.
    async fn node_with_silent_peer() -> (Node, Arc<Peer>, std::sync::mpsc::SyncSender<Body>) {
        let timing = Timing::new(Duration::from_millis(10), Duration::from_millis(100));
        let timing = Timing { inactivity: Duration::from_millis(200), connect: TIMEOUT, ..timing };
        let (node, mut headers) = (Node::start_with(7, 1, timing).await, http::HeaderMap::new());
        Node::start(7, 2).await.transport.0.local.add_headers(&mut headers);
        let (streams, unserved) = std::sync::mpsc::sync_channel(1024);
        streams.send(silent_stream()).unwrap();
        let unserved = Arc::new(Mutex::new(unserved));
        let stream = move || std::future::ready((headers, unserved.lock().try_recv().or(Err(StatusCode::NOT_FOUND))));
        let router = Router::new().route("/raft/stream/message/1", axum::routing::get(stream));
        let peer = node.add(&serve(2, router).await);
        (node, peer, streams)
    }

    /// Opens a stream to the peer. Sends an append, and then a vote request, which is never withheld.
    async fn gets_appends(peer: &Arc<Peer>) -> bool {
        let stream = peer.clone().open_stream(Stream::Message, Server { is_quorate: false, version: VERSION });
        let mut stream = frame::Reader::new(stream, TIMEOUT, peer.meter.clone());
        let vote = Message { kind: Kind::Vote.into(), ..append(2) };
        [append(2), vote.clone()].into_iter().for_each(|message| peer.send(message));
        stream.message().await.unwrap() != vote
    }

    #[tokio::test]
    async fn appends_are_withheld_until_stalled_stream_is_replaced_or_peer_is_back_and_refuses() {
        for is_replaced in [true, false] {
            let (_node, peer, streams) = node_with_silent_peer().await;
            peer.unresponsive.notified().await;
            // Each of them stalls again.
            (0..if is_replaced { 1000 } else { 0 }).for_each(|_| streams.send(silent_stream()).unwrap());
            assert!(!gets_appends(&peer).await);
            let resumed = async {
                while !gets_appends(&peer).await {
                    tokio::task::yield_now().await
                }
            };
            tokio::time::timeout(TIMEOUT, resumed).await.unwrap();
        }
    }

    #[tokio::test]
    async fn peer_that_posts_gets_appends_although_its_stream_is_silent() {
        let (node, peer, _streams) = node_with_silent_peer().await;
        let (silence, poster) = (peer.unresponsive.notified(), Node::start(7, 2).await);
        poster.add(&node.member).client.call(client::post(routes::MESSAGE_PATH, &append(1)).unwrap()).await.unwrap();
        silence.await;
        assert!(gets_appends(&peer).await);
    }

    #[tokio::test(start_paused = true)]
    async fn each_snapshot_without_space_pauses_responses_to_its_leader_for_longer() {
        let local = Node::start(7, 1).await.transport.0.local.clone();
        let is_withheld = |to| local.is_withheld(&Message { kind: Kind::HeartbeatResp.into(), ..append(to) });
        for (has_succeeded, minutes) in [(false, 2), (false, 15), (false, 60), (false, 60), (true, 2)] {
            if has_succeeded {
                local.resume_snapshots();
            }
            local.clone().pause_snapshots(2, 0);
            tokio::time::sleep(Duration::from_mins(minutes) - Duration::from_secs(1)).await;
            assert_eq!([2, 3].map(is_withheld), [true, false], "{minutes}");
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert!(!is_withheld(2), "{minutes}");
        }
    }

    #[tokio::test]
    async fn finalize_entry_is_streamed_only_to_quorate() {
        let node = Node::start(7, 1).await;
        let peer = node.add(&serve(2, Router::new()).await);
        let entry = raftpb::Entry { r#type: Some(raftpb::EntryType::EntryConfChangeV2 as i32), ..Default::default() };
        for is_quorate in [true, false] {
            let stream = peer.clone().open_stream(Stream::Message, Server { is_quorate, version: VERSION });
            peer.send(Message { entries: vec![entry.clone()], ..append(2) });
            peer.send(append(2));
            let first = frame::Reader::new(stream, TIMEOUT, peer.meter.clone()).message().await.unwrap();
            assert_eq!(first.is_quorate_only(), is_quorate);
        }
    }

    #[tokio::test]
    async fn heartbeat_does_not_queue_behind_appends_or_proposals() {
        let node = Node::start(7, 1).await;
        let peer = node.add(&serve(2, Router::new()).await);
        let [mut messages, appends] = [Stream::Message, Stream::Append].map(|stream| {
            let body = peer.clone().open_stream(stream, Server { is_quorate: false, version: VERSION });
            frame::Reader::new(body, TIMEOUT, peer.meter.clone())
        });
        for kind in [Kind::App, Kind::Prop, Kind::Heartbeat] {
            peer.send(Message { kind: kind.into(), ..append(2) });
        }
        assert_eq!(messages.message().await.unwrap().kind(), Kind::Heartbeat);
        assert_eq!(stream::AppendReader::new(appends, 1, 2).message().await.unwrap(), append(2));
    }

    #[tokio::test]
    async fn peer_learns_disk_state_at_connection_and_after_change() {
        let (first, second) = (Node::start(7, 1).await, Node::start(7, 2).await);
        second.add(&first.member);
        for is_full in [true, false, true] {
            first.transport.set_disk_full(is_full);
            let learned = async {
                while second.transport.peers().get(&1).is_none_or(|peer| peer.has_full_disk != is_full) {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(TIMEOUT, learned).await.unwrap();
        }
    }

    #[tokio::test]
    async fn finalization_reaches_only_peers_of_same_cluster() {
        let (first, mut second, entry) = (Node::start(7, 1).await, Node::start(7, 2).await, Position::new(3, 9));
        second.add(&first.member);
        first.add(&second.member).send(append(2));
        second.event().await;
        first.state.send_modify(|state| state.finalized = Some(entry));
        first.transport.stop();
        assert!(matches!(second.event().await, Event::Finalized(found) if found == entry));

        let foreign = Node::start(8, 2).await;
        let probe = Request::get(routes::PROBING_PATH).body(Body::empty()).unwrap();
        assert!(matches!(foreign.add(&first.member).client.call(probe).await, Err(Error::Native)));
    }

    #[tokio::test]
    async fn wrong_cluster_member_or_version_is_refused() {
        let receiver = Node::start(7, 1).await;
        for (cluster_id, id, version) in [(8, 1, VERSION), (7, 3, VERSION), (7, 1, EtcdVersion::new(3, 4, 0))] {
            let sender = Node::start(cluster_id, 2).await;
            sender.state.send_modify(|state| state.etcd_version = version);
            let error = sender.failed_post(&consensus::Member { id, ..receiver.member.clone() }).await;
            assert!(matches!(error, Error::Status { status: StatusCode::PRECONDITION_FAILED, .. }), "{error}");
        }
    }

    #[tokio::test]
    async fn only_gone_from_own_cluster_means_removal() {
        let cases =
            [(StatusCode::GONE, "7", true), (StatusCode::GONE, "8", false), (StatusCode::FORBIDDEN, "7", false)];
        for (status, cluster_id, is_removed) in cases {
            let mut node = Node::start(7, 1).await;
            let respond = move || std::future::ready((status, [(consensus::CLUSTER_ID_HEADER, cluster_id)]));
            node.failed_post(&serve(2, Router::new().fallback(respond)).await).await;
            assert_eq!(matches!(node.events.try_recv(), Ok(Event::Removed)), is_removed);
        }
    }

    #[tokio::test]
    async fn missing_route_does_not_mean_missing_lease() {
        let node = Node::start(7, 1).await;
        node.add(&serve(2, Router::new()).await);
        assert!(node.transport.forward_lease(2, LeaseOp::Renew(5)).await.is_err());
        node.add(&serve(3, Router::new().fallback(|| async { (StatusCode::NOT_FOUND, "lease not found\n") })).await);
        assert_eq!(node.transport.forward_lease(3, LeaseOp::Renew(5)).await.unwrap(), 0);
        assert_eq!(node.transport.forward_lease(3, LeaseOp::TimeToLive(5)).await.unwrap(), -1);
    }
}
