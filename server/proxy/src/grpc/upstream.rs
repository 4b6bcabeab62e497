//! The proxy's connections to the members, with round-robin load balancing.
//!
//! As in grpc-go, connections open in the background, and are ready once the member has sent its HTTP/2 SETTINGS. A
//! member that can't serve sends none. An RPC is never retried, because only the client knows whether it is idempotent.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{self, BoxFuture, FutureExt, TryFutureExt, select_ok};
use futures::stream::Stream;
use http::uri::PathAndQuery;
use http::{Request, Response, Uri};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::{Mutex, RwLock};
use quorate_format::secret;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use quorate_tls::net::grpc::KEEPALIVE_INTERVAL;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tokio_util::io::InspectReader;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use super::body::UpstreamBody;

/// Minimum time between connection attempts to a member while another one is ready.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// How long an RPC waits for a ready connection before it accepts any member.
const READY_TIMEOUT: Duration = Duration::from_millis(500);
const DEFAULT_PORT: u16 = 2379;
/// HTTP/2 stream window: how much of a response is buffered while its client isn't reading.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 connection window, set to the maximum. All clients share the connection, so with a smaller window a few
/// stalled clients would block everyone's responses, watches and keepalives.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

#[derive(Debug, Clone)]
pub struct Settings {
    pub connect_timeout: Duration,
    /// Timeout for opening a stream and for the proxy's own RPCs, so that a hung member can't block them.
    pub rpc_timeout: Duration,
    /// Idle time after which the proxy pings a member, at least [`KEEPALIVE_INTERVAL`]. `None` means never.
    pub keepalive: Option<Duration>,
    pub keepalive_timeout: Duration,
    pub keepalive_while_idle: bool,
    /// Maximum size of a response, in bytes.
    pub max_response_bytes: usize,
    /// Maximum size of a request, in bytes.
    pub max_request_bytes: usize,
}

#[derive(Debug, thiserror::Error)]
#[error("endpoint {endpoint:?} is not HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix://PATH")]
pub struct BadEndpoint {
    endpoint: String,
}

/// Client for all members of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Upstream {
    shared: Arc<Shared>,
}

struct Shared {
    dial: Dialer,
    settings: Settings,
    /// Whether endpoints without a scheme use TLS.
    uses_tls: bool,
    members: RwLock<Vec<Arc<Member>>>,
    round_robin: AtomicUsize,
}

struct Member {
    address: Address,
    /// The last connection attempt, and when it started.
    attempt: Mutex<Option<(Attempt, Instant)>>,
}

/// Completes when the connection is ready or has failed.
type Attempt = future::Shared<BoxFuture<'static, Result<SendRequest<Body>, String>>>;

impl Upstream {
    pub fn new(endpoints: &[String], uses_tls: bool, dial: Dialer, settings: Settings) -> Result<Self, BadEndpoint> {
        let shared = Shared { dial, settings, uses_tls, members: RwLock::default(), round_robin: AtomicUsize::new(0) };
        let upstream = Self { shared: Arc::new(shared) };
        upstream.set_endpoints(endpoints)?;
        Ok(upstream)
    }

    /// Replaces the endpoints. Unchanged ones keep their connections, and RPCs in flight to removed ones continue.
    pub fn set_endpoints(&self, endpoints: &[String]) -> Result<(), BadEndpoint> {
        let parse = |endpoint: &String| match Address::parse(endpoint, self.shared.uses_tls) {
            Ok(address) => Ok(address.with_default_port(DEFAULT_PORT)),
            Err(_) => Err(BadEndpoint { endpoint: secret::address(endpoint) }),
        };
        let addresses = endpoints.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let mut members = self.shared.members.write();
        let known = std::mem::take(&mut *members);
        *members = addresses
            .into_iter()
            .map(|address| match known.iter().find(|member| member.address == address) {
                Some(member) => Arc::clone(member),
                None => Arc::new(Member { address, attempt: Mutex::default() }),
            })
            .collect();
        Ok(())
    }

    /// Returns the members' addresses, except Unix sockets.
    pub fn endpoints(&self) -> Vec<Uri> {
        let members = self.shared.members.read();
        let addresses = members.iter().map(|member| &member.address).filter(|address| !address.is_socket());
        addresses.map(|address| address.uri().clone()).collect()
    }

    pub fn dial(&self) -> &Dialer {
        &self.shared.dial
    }

    /// Forwards a request to the next member in round-robin order.
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (member, mut sender) = self.pick_connection().await?;
        let (mut parts, body) = request.into_parts();
        parts.uri = member.url(&parts.uri)?;
        parts.version = http::Version::HTTP_2;
        parts.headers.remove(http::header::HOST);
        match sender.send_request(Request::from_parts(parts, body)).await {
            Ok(response) => Ok(response.map(|body| Body::new(UpstreamBody::new(body)))),
            Err(error) => Err(Status::unavailable(format!("the connection to {} ended: {error}", member.address))),
        }
    }

    pub async fn unary<Req, Resp>(
        &self,
        path: &'static str,
        request: tonic::Request<Req>,
    ) -> Result<tonic::Response<Resp>, Status>
    where
        Req: prost::Message + 'static,
        Resp: prost::Message + Default + 'static,
    {
        self.grpc().unary(request, PathAndQuery::from_static(path), ProstCodec::<Req, Resp>::default()).await
    }

    pub async fn server_streaming<Req, Resp>(
        &self,
        path: &'static str,
        request: tonic::Request<Req>,
    ) -> Result<tonic::Response<Streaming<Resp>>, Status>
    where
        Req: prost::Message + 'static,
        Resp: prost::Message + Default + 'static,
    {
        self.grpc().server_streaming(request, PathAndQuery::from_static(path), ProstCodec::<Req, Resp>::default()).await
    }

    /// Starts a bidirectional streaming RPC. Fails if the member doesn't accept it in time.
    pub async fn stream<Req, Resp>(
        &self,
        path: &'static str,
        requests: tonic::Request<impl Stream<Item = Req> + Send + 'static>,
    ) -> Result<Streaming<Resp>, Status>
    where
        Req: prost::Message + 'static,
        Resp: prost::Message + Default + 'static,
    {
        let (mut grpc, codec) = (self.grpc(), ProstCodec::<Req, Resp>::default());
        let responses = self.with_timeout(grpc.streaming(requests, PathAndQuery::from_static(path), codec)).await?;
        Ok(responses.into_inner())
    }

    /// Applies [`Settings::rpc_timeout`] to an RPC that has no client deadline. The next RPC goes to another member.
    pub async fn with_timeout<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let timed_out = |_| Err(Status::unavailable("the member did not respond in time"));
        timeout(self.shared.settings.rpc_timeout, call).await.unwrap_or_else(timed_out)
    }

    fn grpc(&self) -> Grpc<Self> {
        let Settings { max_response_bytes, max_request_bytes, .. } = self.shared.settings;
        Grpc::new(self.clone())
            .max_decoding_message_size(max_response_bytes)
            .max_encoding_message_size(max_request_bytes)
    }

    async fn pick_connection(&self) -> Result<(Arc<Member>, SendRequest<Body>), Status> {
        let members = self.round_robin_order();
        let unreachable = |error: &str| {
            Status::unavailable(format!("no member of the cluster can be reached; the last error: {error}"))
        };
        if members.is_empty() {
            return Err(unreachable("there are no endpoints"));
        }
        for member in &members {
            if let Some(Ok(sender)) = member.connect(&self.shared, RECONNECT_INTERVAL).peek()
                && !sender.is_closed()
            {
                return Ok((Arc::clone(member), sender.clone()));
            }
        }
        let ready = select_ok(members.iter().map(|member| {
            member.connect(&self.shared, Duration::ZERO).map_ok(move |sender| (Arc::clone(member), sender))
        }));
        if let Ok(Ok((picked, _))) = timeout(READY_TIMEOUT, ready).await {
            return Ok(picked);
        }
        // A member that can't serve still reports why, and may serve serializable reads. The RPC gets its own
        // connection, because the response would make the shared one ready.
        let any =
            select_ok(members.iter().map(|member| {
                member.open(&self.shared, false).map_ok(move |sender| (Arc::clone(member), sender)).boxed()
            }));
        any.await.map(|(picked, _)| picked).map_err(|error| unreachable(&error))
    }

    fn round_robin_order(&self) -> Vec<Arc<Member>> {
        let mut members = self.shared.members.read().clone();
        let round_robin = self.shared.round_robin.fetch_add(1, Ordering::Relaxed);
        let first = round_robin.checked_rem(members.len()).unwrap_or_default();
        members.rotate_left(first);
        members
    }
}

impl Member {
    /// Returns the last attempt. Starts another if that has failed or closed, and is at least `interval` old.
    fn connect(self: &Arc<Self>, shared: &Arc<Shared>, interval: Duration) -> Attempt {
        let mut last = self.attempt.lock();
        if let Some((attempt, started)) = &*last {
            let is_alive = attempt.peek().is_none_or(|opened| opened.as_ref().is_ok_and(|sender| !sender.is_closed()));
            if is_alive || started.elapsed() < interval {
                return attempt.clone();
            }
        }
        let (member, shared) = (Arc::clone(self), Arc::clone(shared));
        let attempt = async move { member.open(&shared, true).await }.boxed().shared();
        tokio::spawn(attempt.clone());
        *last = Some((attempt.clone(), Instant::now()));
        attempt
    }

    async fn open(&self, shared: &Shared, needs_settings: bool) -> Result<SendRequest<Body>, String> {
        let opened = timeout(shared.settings.connect_timeout, self.handshake(shared, needs_settings)).await;
        let opened = opened.unwrap_or_else(|_| Err("the connection attempt timed out".to_owned()));
        opened.map_err(|error| format!("{}: {error}", self.address))
    }

    async fn handshake(&self, shared: &Shared, needs_settings: bool) -> Result<SendRequest<Body>, String> {
        let stream = shared.dial.connect(&self.address).await;
        let stream = stream.map_err(|error| io::Error::from(error).to_string())?;
        // hyper doesn't report the server's SETTINGS, but they are its first bytes.
        let (received, settings) = oneshot::channel();
        let mut received = Some(received);
        let stream = InspectReader::new(stream, move |bytes: &[u8]| {
            if let Some(received) = received.take_if(|_| !bytes.is_empty()) {
                let _ = received.send(());
            }
        });
        let (sender, connection) =
            client(&shared.settings).handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        let address = self.address.clone();
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(member = %address, %error, "a connection to a member ended with an error");
            }
        });
        if needs_settings {
            settings.await.map_err(|_| "the member closed the connection")?;
        }
        Ok(sender)
    }

    /// Rewrites a request URI to point at this member.
    fn url(&self, request_uri: &Uri) -> Result<Uri, Status> {
        let mut parts = self.address.uri().clone().into_parts();
        parts.path_and_query = request_uri.path_and_query().cloned();
        Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Returns a builder for HTTP/2 connections to members.
pub fn client(settings: &Settings) -> http2::Builder<TokioExecutor> {
    let Settings { keepalive, keepalive_timeout, keepalive_while_idle, .. } = settings;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        // Disable hyper's limit on stream errors per connection. A response that arrives after its RPC was cancelled
        // counts as such an error, so a healthy, long-lived connection would eventually be closed.
        .max_local_error_reset_streams(None::<usize>)
        .keep_alive_interval(keepalive.map(|interval| interval.max(KEEPALIVE_INTERVAL)))
        .keep_alive_timeout(*keepalive_timeout)
        .keep_alive_while_idle(*keepalive_while_idle);
    builder
}

/// Allows tonic's typed clients to send their calls through this type.
impl tower::Service<Request<Body>> for Upstream {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Status>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let upstream = self.clone();
        Box::pin(async move { upstream.send(request).await })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body::Frame;
    use http_body_util::BodyExt;
    use hyper_util::rt::TokioIo;
    use quorate_api::testing::{DATA, HEADERS, QUICK, WATCH, connect, read_frames, request, spawn_copy};
    use quorate_proto::served::etcdserverpb as pb;
    use quorate_tls::net::dial::Dialer;
    use tokio::io::AsyncWriteExt;
    use tokio::net::UnixListener;
    use tonic::{Code, Request};

    use super::{Settings, Upstream, client};

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    fn settings() -> Settings {
        Settings {
            connect_timeout: Duration::from_secs(5),
            rpc_timeout: Duration::from_secs(5),
            keepalive: None,
            keepalive_timeout: Duration::from_secs(20),
            keepalive_while_idle: false,
            max_response_bytes: usize::MAX,
            max_request_bytes: usize::MAX,
        }
    }

    /// A stream that hung forever would block the keepalives of all clients that share it.
    #[tokio::test]
    async fn opening_stream_times_out_when_member_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        // Simulates a paused member: the kernel accepts the connection, but nothing reads from it.
        let _member = UnixListener::bind(&socket).unwrap();
        let settings = Settings { rpc_timeout: Duration::from_millis(100), ..settings() };
        let endpoint = format!("unix://{}", socket.display());
        let upstream = Upstream::new(&[endpoint], false, Dialer::default(), settings).unwrap();
        let requests = Request::new(futures::stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]));
        let opened = upstream.stream::<_, pb::LeaseKeepAliveResponse>("/etcdserverpb.Lease/LeaseKeepAlive", requests);
        let failed = tokio::time::timeout(TEST_TIMEOUT, opened).await.unwrap().err().unwrap();
        assert_eq!(failed.code(), Code::Unavailable);
    }

    #[tokio::test]
    async fn stalled_clients_do_not_block_other_streams() {
        const CLIENTS: usize = 5;
        const UNREAD_BYTES: usize = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        let member = connect(dir.path()).await;
        let (mut sender, connection) = client(&settings()).handshake(TokioIo::new(member)).await.unwrap();
        tokio::spawn(connection);
        let mut unread = Vec::new();
        for _ in 0..CLIENTS {
            let (events, watch) = request(WATCH);
            let watching = tokio::spawn(sender.send_request(watch));
            events.send(Ok(Frame::data(vec![0; UNREAD_BYTES].into()))).await.unwrap();
            unread.push((events, watching.await.unwrap().unwrap()));
        }

        let (events, watch) = request(WATCH);
        let mut watched = sender.send_request(watch).await.unwrap().into_body();
        let read = async {
            // Meanwhile, the member sends responses that the client never reads.
            for _ in 0..1000 {
                events.send(Ok(Frame::data("event".into()))).await.unwrap();
                assert_eq!(watched.frame().await.unwrap().unwrap().into_data().unwrap(), "event");
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, read).await.unwrap();
    }

    #[tokio::test]
    async fn watch_survives_late_responses_to_cancelled_rpcs() {
        const CALLS: usize = 3000;
        let dir = tempfile::tempdir().unwrap();
        let (mut from_member, to_member) = connect(dir.path()).await.into_split();
        let (proxy, held) = tokio::io::duplex(1 << 20);
        let (from_proxy, mut to_proxy) = tokio::io::split(held);
        spawn_copy(from_proxy, to_member);
        let (mut sender, connection) = client(&settings()).handshake(TokioIo::new(proxy)).await.unwrap();
        tokio::spawn(connection);

        let (events, watch) = request(WATCH);
        let watching = tokio::spawn(sender.send_request(watch));
        events.send(Ok(Frame::data("before".into()))).await.unwrap();
        to_proxy.write_all(&read_frames(&mut from_member, DATA, 1).await).await.unwrap();
        let mut watched = watching.await.unwrap().unwrap().into_body();
        assert_eq!(watched.frame().await.unwrap().unwrap().into_data().unwrap(), "before");

        // The member has responded to these RPCs, but they are cancelled before the proxy reads the responses.
        let calls: Vec<_> = (0..CALLS).map(|_| sender.send_request(request(QUICK).1)).collect();
        let responses = read_frames(&mut from_member, HEADERS, CALLS).await;
        drop(calls);
        to_proxy.write_all(&responses).await.unwrap();

        spawn_copy(from_member, to_proxy);
        events.send(Ok(Frame::data("after".into()))).await.unwrap();
        assert_eq!(watched.frame().await.unwrap().unwrap().into_data().unwrap(), "after");
    }

    #[tokio::test]
    async fn member_without_settings_is_picked_only_if_no_other_is_ready() {
        let dir = tempfile::tempdir().unwrap();
        let sockets = ["silent", "ready"].map(|name| dir.path().join(name));
        let [_silent, ready] = sockets.each_ref().map(|socket| UnixListener::bind(socket).unwrap());
        let endpoints = sockets.map(|socket| format!("unix://{}", socket.display()));
        let settings = Settings { connect_timeout: 2 * TEST_TIMEOUT, ..settings() };
        let upstream = Upstream::new(&endpoints, false, Dialer::default(), settings).unwrap();
        let pick = async || tokio::time::timeout(TEST_TIMEOUT, upstream.pick_connection()).await.unwrap().unwrap().0;
        pick().await;
        let (mut connection, _) = ready.accept().await.unwrap();
        connection.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        for _ in 0..4 {
            let picked = pick().await;
            assert_eq!(picked.address, upstream.shared.members.read()[1].address);
        }
    }
}
