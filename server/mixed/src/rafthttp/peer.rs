//! The exchange of Raft messages with one peer.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use bytes::BytesMut;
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
    /// etcd blocks a proposal's POST while it has no leader. Votes must not wait for that.
    posted_proposals: queue::Sender,
    redial: Notify,
}

#[derive(Default)]
struct State {
    server: Option<Server>,
    active_since: Option<Instant>,
    /// The stream to the peer, and the server that requested it.
    stream: Option<(queue::Sender, Server)>,
}

impl Peer {
    pub fn start(local: Arc<Local>, id: u64, urls: &[String]) -> Arc<Self> {
        let (posts, queued_posts) = queue::new(POST_CAPACITY);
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
            posted_proposals,
            redial: Notify::new(),
        });
        tokio::spawn(peer.clone().run(queued_posts, queued_proposals));
        peer
    }

    pub fn info(&self) -> Option<PeerInfo> {
        let state = self.state.lock();
        let Server { is_quorate, version } = state.server?;
        Some(PeerInfo { is_quorate, version, active_since: state.active_since })
    }

    pub fn set_server(&self, server: Server) {
        self.state.lock().server = Some(server);
    }

    pub fn send(&self, message: Message) {
        let is_queued = match self.state.lock().stream.as_ref().filter(|(queue, _)| queue.is_open()) {
            Some((queue, server)) if server.is_quorate => queue.push(message),
            // A POST won't do either: etcd may have replaced Quorate at the peer's URL.
            _ if message.is_quorate_only() => false,
            Some((queue, _)) => queue.push(message),
            None if message.kind() == Kind::Prop => self.posted_proposals.push(message),
            None => self.posts.push(message),
        };
        if !is_queued {
            self.report_loss();
        }
    }

    /// Returns a new stream to the peer, and ends the previous one.
    pub fn open_stream(self: Arc<Self>, server: Server) -> Body {
        let (sender, receiver) = queue::new(STREAM_CAPACITY);
        self.state.lock().stream = Some((sender, server));
        self.redial.notify_one();
        Body::from_stream(futures::stream::unfold((self, receiver), |(peer, mut queue)| async move {
            let first = tokio::select! {
                biased;
                message = queue.pop() => message?,
                () = peer.stop.cancelled() => return None,
                () = sleep(frame::LINK_HEARTBEAT_INTERVAL) => frame::link_heartbeat(),
            };
            let mut batch = BytesMut::new();
            frame::encode(&first, &mut batch);
            while batch.len() < BATCH_BYTES
                && let Some(next) = queue.try_pop()
            {
                frame::encode(&next, &mut batch);
            }
            peer.meter.sent(batch.len() as u64);
            Some((Ok::<_, Infallible>(batch.freeze()), (peer, queue)))
        }))
    }

    async fn run(self: Arc<Self>, posts: queue::Receiver, proposals: queue::Receiver) {
        tracing::info!(remote_peer_id = hex(self.id), "started remote peer");
        let tasks = futures::future::join4(self.read(), self.post_all(posts), self.post_all(proposals), self.probe());
        self.stop.run_until_cancelled(tasks).await;
        // After finalization, the native transport reports this metric.
        if self.state.lock().active_since.take().is_some() && !self.local.stop.is_cancelled() {
            self.local.options.observer.active(self.id, false);
        }
        tracing::info!(remote_peer_id = hex(self.id), "stopped remote peer");
    }

    /// Keeps a stream from the peer open.
    async fn read(&self) {
        let timing = self.local.options.timing;
        let mut backoff = Backoff::new(timing.heartbeat / 20, timing.rpc);
        // Separate, so that a refused connection during the peer's restart doesn't hide what the peer then responds.
        let (connect_warnings, response_warnings) = (Throttle::default(), Throttle::default());
        loop {
            let (error, warnings) = match self.client.connect().await {
                Ok(mut connection) => {
                    let Err(error) = self.read_stream(&mut connection).await;
                    self.client.discard(connection);
                    (error, &response_warnings)
                }
                Err(error) => (error, &connect_warnings),
            };
            let active_since = self.state.lock().active_since.take();
            if let Some(since) = active_since {
                self.on_inactive(&error);
                if since.elapsed() >= timing.heartbeat {
                    backoff.reset();
                }
            } else if !matches!(error, Error::Finalized) && warnings.allows() {
                activity_log::log_unhealthy(self.id, error_chain(&error));
            }
            let _ = timeout(backoff.next_delay(), self.redial.notified()).await;
        }
    }

    async fn read_stream(&self, connection: &mut Connection) -> Result<Infallible, Error> {
        let timing = self.local.options.timing;
        let request = Request::get(format!("{}/{:x}", routes::STREAM_PATH, self.local.id())).body(Body::empty())?;
        let response = timeout(timing.fetch, self.client.send(connection, request)).await??;
        self.set_server(self.local.identify(response.headers())?);
        self.on_active();
        let mut reader = frame::Reader::new(response.into_body(), timing.inactivity, self.meter.clone());
        loop {
            let message = reader.message().await?;
            if !frame::is_link_heartbeat(&message) {
                self.local.deliver(message).await?;
            }
        }
    }

    fn on_active(&self) {
        self.state.lock().active_since = Some(Instant::now());
        self.local.options.observer.active(self.id, true);
        activity_log::log_active(self.local.id(), self.id);
    }

    fn on_inactive(&self, error: &Error) {
        if matches!(error, Error::Timeout) {
            // The other connections are probably dead too, and TCP takes minutes to notice.
            self.state.lock().stream = None;
            self.unresponsive.notify_waiters();
        }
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
            sleep(options.timing.keepalive).await;
            let started = Instant::now();
            if let Ok(request) = Request::get(routes::PROBING_PATH).body(Body::empty())
                && self.client.call(request).await.is_ok()
            {
                options.observer.round_trip(self.id, started.elapsed());
            }
        }
    }

    fn report_loss(&self) {
        self.local.options.observer.send_failed(self.id);
        // Only a hint: Raft also notices a loss by the peer's responses.
        let _ = self.local.events.try_send(Event::Unreachable(self.id));
    }
}
