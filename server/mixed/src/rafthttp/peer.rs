//! The exchange of Raft messages with one peer.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use http::Request;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_backoff::Backoff;
use quorate_consensus::transport::activity_log;
use quorate_format::error_chain;
use quorate_telemetry::throttle::Throttle;
use quorate_telemetry::traffic::Meter;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::client::{self, Client, Connection};
use super::local::{Local, Server, hex};
use super::stall::{STALLED_AFTER, Stall};
use super::stream::{AppendReader, Stream};
use super::{Error, Event, PeerInfo, frame, queue, routes};
use crate::message::{Kind, Message};

/// Capacities of the queues in messages, as in etcd.
const STREAM_CAPACITY: usize = 4096;
const POST_CAPACITY: usize = 64;
/// Queued messages are joined into writes of about this size.
const BATCH_BYTES: usize = 64 << 10;

pub struct Peer {
    pub id: u64,
    pub local: Arc<Local>,
    pub client: Client,
    pub meter: Arc<dyn Meter>,
    pub stop: CancellationToken,
    /// Notifies when the peer's stream has timed out.
    pub unresponsive: Notify,
    /// Allows one outgoing snapshot at a time.
    pub snapshot_slot: Semaphore,
    /// Limits concurrent lease requests, each of which needs a connection.
    pub lease_slots: Semaphore,
    state: Mutex<State>,
    posts: queue::Sender,
    posted_appends: queue::Sender,
    /// etcd blocks a proposal's POST while it has no leader. Votes must not wait for that.
    posted_proposals: queue::Sender,
    /// By [`Stream`].
    redial: [Notify; 2],
    activity_changed: Notify,
}

#[derive(Default)]
struct State {
    server: Option<Server>,
    active_since: Option<Instant>,
    stall: Stall,
    last_post: Option<Instant>,
    /// The connection on which a silent stream from the peer is requested again, by [`Stream`].
    successors: [Option<Connection>; 2],
    has_full_disk: bool,
    /// Whether the last probe has succeeded, and the peer hasn't become inactive since.
    accepts_posts: bool,
    /// The streams to the peer by [`Stream`], each with the server that requested it.
    streams: [Option<(queue::Sender, Server)>; 2],
    /// The streams from before the peer or this member was unresponsive. They may be half-open, so they are used only
    /// until new connections work.
    suspect: [Option<(queue::Sender, Server)>; 2],
}

impl State {
    fn suspect_streams(&mut self) {
        for (stream, suspect) in self.streams.iter_mut().zip(&mut self.suspect) {
            *suspect = stream.take().or(suspect.take());
        }
    }

    /// Large messages fall back to the message stream, because earlier releases request no other.
    fn stream_for(&self, kind: Kind) -> Option<&(queue::Sender, Server)> {
        let open = |stream: Stream| {
            let suspect = self.suspect[stream as usize].as_ref().filter(|_| self.active_since.is_some());
            self.streams[stream as usize].as_ref().or(suspect).filter(|(queue, _)| queue.is_open())
        };
        open(Stream::Append).filter(|_| matches!(kind, Kind::App | Kind::Prop)).or_else(|| open(Stream::Message))
    }
}

impl Peer {
    pub fn start(local: Arc<Local>, id: u64, urls: &[String]) -> Arc<Self> {
        let (posts, queued_posts) = queue::new(POST_CAPACITY);
        let (posted_appends, queued_appends) = queue::new(POST_CAPACITY);
        // Raft doesn't repeat a dropped proposal, so these get the longer queue.
        let (posted_proposals, queued_proposals) = queue::new(STREAM_CAPACITY);
        let peer = Arc::new(Self {
            id,
            client: Client::new(local.clone(), id, urls),
            meter: local.options.observer.meter(id),
            stop: local.stop.child_token(),
            local,
            unresponsive: Notify::new(),
            snapshot_slot: Semaphore::new(1),
            lease_slots: Semaphore::new(client::IDLE_CONNECTIONS_MAX),
            state: Mutex::default(),
            posts,
            posted_appends,
            posted_proposals,
            redial: Default::default(),
            activity_changed: Notify::new(),
        });
        tokio::spawn(peer.clone().run([queued_posts, queued_appends, queued_proposals]));
        peer
    }

    pub fn info(&self) -> Option<PeerInfo> {
        let state = self.state.lock();
        let Server { is_quorate, version } = state.server?;
        Some(PeerInfo { is_quorate, version, active_since: state.active_since, has_full_disk: state.has_full_disk })
    }

    /// Returns whether neither a stream nor a POST would deliver a proposal.
    pub fn is_unreachable(&self) -> bool {
        let state = self.state.lock();
        !state.accepts_posts && state.active_since.is_none() && state.stream_for(Kind::Prop).is_none()
    }

    /// Returns whether a stream to the peer is open, even if the peer is unresponsive.
    pub fn has_stream(&self) -> bool {
        let state = self.state.lock();
        state.streams.iter().chain(&state.suspect).flatten().any(|(queue, _)| queue.is_open())
    }

    pub fn set_server(&self, server: Server) {
        self.state.lock().server = Some(server);
    }

    /// A peer posts its messages only once it has given up its stream, as after a NAT has reset it.
    pub fn on_post(&self) {
        let mut state = self.state.lock();
        (state.stall, state.last_post) = (Stall::None, Some(Instant::now()));
    }

    pub fn send(&self, message: Message) {
        let state = self.state.lock();
        let is_queued = match state.stream_for(message.kind()) {
            _ if state.stall.withholds(message.kind()) => false,
            Some((queue, server)) if server.is_quorate => queue.push(message),
            // A POST won't do either: etcd may have replaced Quorate at the peer's URL.
            _ if message.is_quorate_only() => false,
            Some((queue, _)) => queue.push(message),
            None if message.kind() == Kind::Prop => self.posted_proposals.push(message),
            None if message.kind() == Kind::App => self.posted_appends.push(message),
            None => self.posts.push(message),
        };
        drop(state);
        if !is_queued {
            self.report_loss();
        }
    }

    /// Returns a new stream to the peer, and ends the previous one.
    pub fn open_stream(self: Arc<Self>, stream: Stream, server: Server) -> Body {
        let (sender, receiver) = queue::new(STREAM_CAPACITY);
        self.state.lock().streams[stream as usize] = Some((sender, server));
        self.state.lock().stall.on_stream_request();
        self.redial[stream as usize].notify_one();
        let mut is_full = self.local.has_full_disk.subscribe();
        if *is_full.borrow() {
            is_full.mark_changed();
        }
        let state = (self, receiver, is_full);
        Body::from_stream(futures::stream::unfold(state, move |(peer, mut queue, mut is_full)| async move {
            let link_heartbeat = || Message { reject: *peer.local.has_full_disk.borrow(), ..frame::link_heartbeat() };
            let first = tokio::select! {
                biased;
                Ok(()) = is_full.changed(), if stream == Stream::Message => link_heartbeat(),
                message = queue.pop() => message?,
                () = peer.stop.cancelled() => return None,
                () = sleep(frame::LINK_HEARTBEAT_INTERVAL) => link_heartbeat(),
            };
            let mut batch = BytesMut::new();
            stream.encode(&first, &mut batch);
            while batch.len() < BATCH_BYTES
                && let Some(next) = queue.try_pop()
            {
                stream.encode(&next, &mut batch);
            }
            peer.meter.sent(batch.len() as u64);
            Some((Ok::<_, Infallible>(batch.freeze()), (peer, queue, is_full)))
        }))
    }

    async fn run(self: Arc<Self>, posts: [queue::Receiver; 3]) {
        tracing::info!(remote_peer_id = hex(self.id), "started remote peer");
        let posts = futures::future::join_all(posts.map(|queue| self.post_all(queue)));
        let tasks = futures::future::join4(self.read(Stream::Message), self.read(Stream::Append), posts, self.probe());
        self.stop.run_until_cancelled(tasks).await;
        // After finalization, the native transport reports this metric.
        if self.state.lock().active_since.take().is_some() && !self.local.stop.is_cancelled() {
            self.local.options.observer.active(self.id, false);
        }
        tracing::info!(remote_peer_id = hex(self.id), "stopped remote peer");
    }

    /// Keeps a stream from the peer open. The message stream alone decides whether the peer is active.
    async fn read(self: &Arc<Self>, stream: Stream) {
        let timing = self.local.options.timing;
        let mut backoff = self.redial_backoff();
        // Separate, so that a refused connection during the peer's restart doesn't hide what the peer then responds.
        let (connect_warnings, response_warnings) = (Throttle::default(), Throttle::default());
        loop {
            let (mut opened, stall) = (None, self.state.lock().stall);
            let (error, warnings) = match self.connect_for(stream).await {
                Ok(mut connection) => {
                    let Err(error) = match self.request_stream(stream, &mut connection).await {
                        Ok(frames) => {
                            opened = Some(Instant::now());
                            match stream {
                                Stream::Message => self.read_messages(frames).await,
                                Stream::Append => self.read_appends(frames).await,
                            }
                        }
                        Err(error) => Err(error),
                    };
                    self.client.discard(connection);
                    (error, &response_warnings)
                }
                Err(error) => (error, &connect_warnings),
            };
            if opened.is_some_and(|since| since.elapsed() >= timing.heartbeat) {
                backoff.reset();
            }
            if stream == Stream::Append {
                tracing::debug!(remote_peer_id = hex(self.id), %error, "failed to read the append stream");
            } else if opened.is_some() {
                self.on_inactive(&error);
            } else {
                self.state.lock().stall.on_dial_failure(stall);
                if !matches!(error, Error::Finalized) && warnings.allows() {
                    activity_log::log_unhealthy(self.id, error_chain(&error));
                }
            }
            self.wait_to_redial(stream, &mut backoff).await;
        }
    }

    async fn connect_for(&self, stream: Stream) -> Result<Connection, Error> {
        let successor = self.state.lock().successors[stream as usize].take();
        match successor {
            Some(connection) => Ok(connection),
            None => self.client.connect().await,
        }
    }

    fn redial_backoff(&self) -> Backoff {
        let timing = self.local.options.timing;
        Backoff::new(timing.heartbeat / 20, timing.rpc)
    }

    /// Returns early if the peer requests a stream, which shows that it is back.
    async fn wait_to_redial(&self, stream: Stream, backoff: &mut Backoff) {
        let _ = timeout(backoff.next_delay(), self.redial[stream as usize].notified()).await;
    }

    async fn request_stream(
        self: &Arc<Self>,
        stream: Stream,
        connection: &mut Connection,
    ) -> Result<frame::Reader, Error> {
        let timing = self.local.options.timing;
        // A starting or paused etcd accepts connections, and later serves even the requests that have timed out. Each
        // of those would replace its stream, and lose the messages that it writes there.
        self.client.check_serving(connection).await?;
        let request = Request::get(format!("{}/{:x}", stream.path(), self.local.id())).body(Body::empty())?;
        let response = timeout(timing.inactivity, self.client.send(connection, request)).await??;
        self.set_server(self.local.identify(response.headers())?);
        let state = (self.clone(), response.into_body().into_data_stream());
        let chunks = futures::stream::unfold(state, move |(peer, mut body)| async move {
            Some((peer.next_chunk(stream, &mut body).await?, (peer, body)))
        });
        Ok(frame::Reader::new(Body::from_stream(chunks.fuse()), timing.reserve, self.meter.clone()))
    }

    /// Ends a silent stream only once a new connection succeeds, which an expired certificate may prevent.
    async fn next_chunk(&self, stream: Stream, body: &mut BodyDataStream) -> Option<Result<Bytes, axum::Error>> {
        let (inactivity, started) = (self.local.options.timing.inactivity, Instant::now());
        if let Ok(chunk) = timeout(STALLED_AFTER.min(inactivity), body.next()).await {
            self.notice_pause(stream, started);
            return chunk;
        }
        if self.state.lock().last_post.is_none_or(|posted| posted.elapsed() > STALLED_AFTER) {
            self.set_stall(stream, Stall::Silent);
        }
        if let Ok(chunk) = timeout(inactivity.saturating_sub(STALLED_AFTER), body.next()).await {
            self.set_stall(stream, Stall::None);
            self.notice_pause(stream, started);
            return chunk;
        }
        if stream == Stream::Message {
            self.on_inactive(&Error::Timeout);
        }
        let chunk = tokio::select! {
            biased;
            chunk = body.next() => chunk?,
            () = Box::pin(self.connect_successor(stream)) => return None,
        };
        if stream == Stream::Message && chunk.is_ok() {
            self.on_active();
        }
        Some(chunk)
    }

    /// A read that has outlasted its timeout shows that this process was paused. The peer's data has waited in the
    /// socket, but a firewall may have dropped the connections on which only this member sends.
    fn notice_pause(&self, stream: Stream, read_started: Instant) {
        if stream == Stream::Message && read_started.elapsed() > self.local.options.timing.inactivity {
            self.state.lock().suspect_streams();
            self.activity_changed.notify_one();
        }
    }

    /// Keeps the connection, because etcd may take seconds for the DNS lookups of another.
    async fn connect_successor(&self, stream: Stream) {
        let mut backoff = self.redial_backoff();
        loop {
            let stall = self.state.lock().stall;
            if let Ok(mut connection) = self.client.connect().await
                && self.client.check_serving(&mut connection).await.is_ok()
            {
                self.state.lock().successors[stream as usize] = Some(connection);
                return;
            }
            self.state.lock().stall.on_dial_failure(stall);
            self.wait_to_redial(stream, &mut backoff).await;
        }
    }

    /// etcd sends its proposals on the message stream.
    fn set_stall(&self, stream: Stream, stall: Stall) {
        if stream == Stream::Message {
            self.state.lock().stall = stall;
        }
    }

    async fn read_messages(&self, mut frames: frame::Reader) -> Result<Infallible, Error> {
        self.state.lock().has_full_disk = false;
        self.on_active();
        loop {
            let message = frames.message().await?;
            if frame::is_link_heartbeat(&message) {
                self.state.lock().has_full_disk = message.reject;
            } else {
                self.local.deliver(message).await?;
            }
        }
    }

    async fn read_appends(&self, frames: frame::Reader) -> Result<Infallible, Error> {
        let mut appends = AppendReader::new(frames, self.id, self.local.id());
        loop {
            self.local.deliver(appends.message().await?).await?;
        }
    }

    fn on_active(&self) {
        self.set_stall(Stream::Message, Stall::None);
        self.state.lock().active_since = Some(Instant::now());
        self.activity_changed.notify_one();
        self.local.options.observer.active(self.id, true);
        activity_log::log_active(self.local.id(), self.id);
    }

    fn on_inactive(&self, error: &Error) {
        if self.state.lock().active_since.take().is_none() {
            return;
        }
        if matches!(error, Error::Timeout) {
            // The other connections are probably dead too, and TCP takes minutes to notice.
            self.state.lock().suspect_streams();
            self.unresponsive.notify_waiters();
        }
        self.state.lock().accepts_posts = false;
        self.activity_changed.notify_one();
        self.local.options.observer.active(self.id, false);
        self.report_loss();
        activity_log::log_inactive(self.id, error_chain(error));
    }

    async fn post_all(&self, mut queue: queue::Receiver) {
        while let Some(message) = queue.pop().await {
            if let Err(error) = self.post(&message).await {
                tracing::debug!(remote_peer_id = hex(self.id), %error, "failed to send Raft message");
                // Each of the others could take another timeout, and delay newer messages.
                while queue.try_pop().is_some() {}
                self.report_loss();
            }
        }
    }

    async fn post(&self, message: &Message) -> Result<(), Error> {
        self.client.call(client::post(routes::MESSAGE_PATH, message)?).await?;
        self.meter.sent(message.encoded_len() as u64);
        Ok(())
    }

    /// Measures the round-trip time, which a stream doesn't show, and keeps a connection open for lease renewals.
    async fn probe(&self) {
        let options = &self.local.options;
        loop {
            let _ = timeout(options.timing.keepalive, self.activity_changed.notified()).await;
            self.end_suspect_streams().await;
            let started = Instant::now();
            let result = self.client.call(client::probe()).await;
            self.state.lock().accepts_posts = result.is_ok();
            if result.is_ok() {
                options.observer.round_trip(self.id, started.elapsed());
            }
        }
    }

    /// With TLS, etcd reads a half-open stream for minutes. POSTs replace the stream until the peer requests another.
    async fn end_suspect_streams(&self) {
        let has_any = self.state.lock().suspect.iter().any(Option::is_some);
        if has_any && self.client.accepts_connections().await {
            self.state.lock().suspect = Default::default();
        }
    }

    fn report_loss(&self) {
        self.local.options.observer.send_failed(self.id);
        // Only a hint: Raft also notices a loss by the peer's responses.
        let _ = self.local.events.try_send(Event::Unreachable(self.id));
    }
}
