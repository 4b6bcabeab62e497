//! Listeners and their connections. HTTP/1.1 and HTTP/2 share a port and are distinguished by the first bytes.
//!
//! [`tls`] performs the TLS handshake, and [`san`] checks a peer certificate's SANs. [`first_request`] closes
//! connections without a request. [`drain`] (HTTP/2) and [`linger`] (HTTP/1.1) drain the request after an early
//! response. [`authority`] accepts the invalid `:authority` of old gRPC clients. [`divert`] sends clients to other
//! members. [`slot`] limits the connections, [`executor`] spawns their tasks, and [`read_yields`] makes them yield.
//! [`joined_writes`] saves system calls.

pub(crate) mod authority;
pub(crate) mod divert;
pub(crate) mod drain;
mod executor;
pub(crate) mod first_request;
mod joined_writes;
pub(crate) mod linger;
mod read_yields;
pub(crate) mod san;
mod short_reads;
pub(crate) mod slot;
pub(crate) mod socket;
pub(crate) mod tls;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authority::LenientAuthority;
use executor::Executor;
use first_request::FirstRequestTimeout;
use futures::future::BoxFuture;
use http::{Extensions, Request, Response, Version};
use hyper::rt::Executor as _;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use joined_writes::JoinedWrites;
use linger::Lingering;
use quorate_activity::open::Connection;
use quorate_config::Url;
use quorate_telemetry::throttle::Throttle;
use quorate_telemetry::traffic::{Meter, Metered};
use read_yields::ReadYields;
use slot::Slot;
pub use slot::Spare;
use socket::{Incoming, Io, Socket, is_tls};
pub use tls::{Endpoint, ListenerTls};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;

use crate::memory::{Account, Memory};

/// Settings for the connections of a listener.
#[derive(Debug, Clone)]
pub struct Options {
    /// Largest number of concurrent HTTP/2 streams on a connection.
    pub max_concurrent_streams: u32,
    /// Idle time after which the server sends an HTTP/2 ping; `None` disables pings.
    pub keepalive_interval: Option<Duration>,
    /// Time to wait for the response to a ping before the connection is closed.
    pub keepalive_timeout: Duration,
    pub reuse_port: bool,
    /// Grace period for in-flight requests during graceful shutdown.
    pub drain_timeout: Duration,
}

/// Largest total size of a request's headers over HTTP/2; etcd's value. Most clients themselves refuse a call with
/// larger headers.
const HEADER_LIST_BYTES: u32 = 16 << 20;
/// Size limit of the HTTP/1.1 buffers. They must hold a request's headers: 1 MiB as in etcd, and a margin.
const HTTP1_BUFFER_BYTES: usize = 5 << 18;
/// Timeout for a new connection's first request headers or HTTP/2 preface. Same as grpc-go's connection timeout.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// HTTP/2 flow-control windows without an [`Account`]. Small ones would pause the sender of a large value.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Unsent data of one HTTP/2 stream, beyond its current frame. hyper's 400 KiB would add up over slow watch streams.
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// Protects against HTTP/2 rapid reset attacks: the maximum number of streams per connection that the client has
/// cancelled before the server accepted them.
///
/// Exceeding the limit closes the connection, with all its watches. The limit is high, so that a legitimate client can
/// cancel many RPCs at once.
const MAX_PENDING_RESETS: usize = 50_000;
/// Maximum number of RST_STREAM frames that the server sends on one connection because of client errors, such as frames
/// on closed streams. This bounds memory: each reset is buffered until the client reads it.
const MAX_ERROR_RESETS: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot listen on {url}: the address is in use, by another process or by another URL of this one")]
    InUse { url: String, source: io::Error },
    #[error("cannot listen on {url}")]
    Bind { url: String, source: io::Error },
    #[error("cannot resolve the host of {url}")]
    Resolve { url: String, source: io::Error },
    #[error("cannot listen on {0}: no certificate is configured for it")]
    NoCertificate(String),
}

/// Request extension that names the other end of the connection. It grants no permissions.
#[derive(Debug, Clone, Default)]
pub struct Remote {
    pub address: Option<SocketAddr>,
    /// The CN of the client certificate.
    pub certificate: Option<Arc<str>>,
    pub connection: Option<Arc<Connection>>,
    pub account: Option<Arc<Account>>,
}

pub(crate) type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Request handler. It also receives the connection's traffic meter.
pub trait Service<M>: Fn(Request<hyper::body::Incoming>, &M) -> ResponseFuture + Clone + Send + Sync + 'static {}

impl<M, S> Service<M> for S where
    S: Fn(Request<hyper::body::Incoming>, &M) -> ResponseFuture + Clone + Send + Sync + 'static
{
}

/// Bound socket. It accepts no connections before [`Listener::serve`] is called.
pub struct Listener {
    socket: Socket,
    /// TLS settings; `None` if clients connect in plain text.
    tls: Option<ListenerTls>,
    /// Whether clients may also connect in plain text. True if the address is configured with both schemes.
    allow_plaintext: bool,
    diverts: watch::Receiver<bool>,
    spare: Option<Spare>,
    memory: Option<Arc<Memory>>,
    options: Options,
}

impl Listener {
    /// Binds every address once. An address that is configured with and without TLS serves both on one socket.
    pub async fn bind_all(urls: &[Url], tls: Option<&ListenerTls>, options: &Options) -> Result<Vec<Self>, Error> {
        let mut listeners = Vec::with_capacity(urls.len());
        // Bind wildcard addresses last, so that they don't take the port from a specific address.
        let mut urls: Vec<&Url> = urls.iter().collect();
        urls.sort_by_key(|url| url.is_wildcard());
        for (index, url) in urls.iter().enumerate() {
            if urls[..index].iter().any(|other| share_socket(other, url)) {
                continue;
            }
            let others = urls[index + 1..].iter().filter(|other| share_socket(other, url));
            let schemes: Vec<bool> = others.chain([url]).map(|url| url.is_tls()).collect();
            let (is_tls, allow_plaintext) =
                (schemes.contains(&true), schemes.contains(&true) && schemes.contains(&false));
            let tls = match (is_tls, tls) {
                (true, None) => return Err(Error::NoCertificate(url.to_string())),
                (true, tls) => tls.cloned(),
                (false, _) => None,
            };
            let socket = Socket::bind(url, options.reuse_port).await?;
            let (_, diverts) = watch::channel(false);
            listeners.push(Self {
                socket,
                tls,
                allow_plaintext,
                diverts,
                spare: None,
                memory: None,
                options: options.clone(),
            });
        }
        Ok(listeners)
    }

    /// Makes [`Listener::serve`] send gRPC clients to other members while `diverts` is true.
    pub fn divert_while(self, diverts: watch::Receiver<bool>) -> Self {
        Self { diverts, ..self }
    }

    /// Gives each connection an [`Account`], and lets it use the worker threads.
    pub fn for_clients(self, memory: Arc<Memory>) -> Self {
        Self { memory: Some(memory), ..self }
    }

    pub fn with_spare(self, spare: Spare) -> Self {
        Self { spare: Some(spare), ..self }
    }

    /// Accepts connections until `stop` is cancelled. Open connections may then finish their requests, but are closed
    /// after [`Options::drain_timeout`]. `meter` creates a meter for each connection, which `service` receives with
    /// every request.
    pub async fn serve<S, M>(
        self,
        service: S,
        connections: Arc<Semaphore>,
        meter: impl Fn() -> Arc<M>,
        stop: CancellationToken,
    ) where
        M: Meter + 'static,
        S: Service<M>,
    {
        let open = self.accept(service, connections, meter, self.diverts.clone(), stop).await;
        let Self { socket, options, .. } = self;
        drop(socket);
        open.drain(options.drain_timeout).await;
    }

    /// Like [`Listener::serve`], but leaves the socket open, so that the listener can be reused. If `diverts` is true,
    /// sends gRPC clients to other members.
    pub async fn serve_temporarily<S, M>(
        &self,
        service: S,
        connections: Arc<Semaphore>,
        meter: impl Fn() -> Arc<M>,
        diverts: bool,
        stop: CancellationToken,
    ) where
        M: Meter + 'static,
        S: Service<M>,
    {
        let (_, diverts) = watch::channel(diverts);
        self.accept(service, connections, meter, diverts, stop).await.drain(self.options.drain_timeout).await;
    }

    /// Accepts connections until `stop` is cancelled. Returns the open connections.
    async fn accept<S, M>(
        &self,
        service: S,
        connections: Arc<Semaphore>,
        meter: impl Fn() -> Arc<M>,
        mut diverts: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> OpenConnections
    where
        M: Meter + 'static,
        S: Service<M>,
    {
        let (open, warning) = (OpenConnections::default(), Throttle::default());
        let mut go_away = stop.child_token();
        loop {
            let slot = stop.run_until_cancelled(Slot::acquire(&connections, self.spare.as_ref()));
            let Some(Some(slot)) = slot.await else { break };
            let (stream, remote) = tokio::select! {
                accepted = self.socket.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        // Usually EMFILE, or a client that has already disconnected. Back off and retry.
                        if warning.allows() {
                            tracing::warn!(%error, "failed to accept a connection");
                        }
                        tokio::time::sleep(Duration::from_millis(10)).await;
                        continue;
                    }
                },
                // Clients finish their requests and reconnect.
                Ok(()) = diverts.changed() => {
                    std::mem::replace(&mut go_away, stop.child_token()).cancel();
                    continue;
                }
                () = stop.cancelled() => break,
            };
            let server = Server::new(self.options.clone(), service.clone(), meter(), remote, go_away.child_token());
            let account = self.memory.as_ref().map(|memory| {
                stream.limit_unsent_data();
                Account::open(memory, remote, server.connection.abort.clone())
            });
            self.spawn_connection(stream, Server { diverts: *diverts.borrow(), account, ..server }, slot, &open);
        }
        open
    }

    fn spawn_connection(&self, stream: Incoming, server: Server, slot: Slot, open: &OpenConnections) {
        // Each poll locks the token, so connections on different threads must not share one.
        let (tls, allow_plaintext, abort) = (self.tls.clone(), self.allow_plaintext, open.abort.child_token());
        server.executor().execute(open.tasks.track_future(async move {
            let connection = server.connection.clone();
            let served = async {
                match (stream, tls) {
                    (Incoming::Tcp(stream), Some(_)) if allow_plaintext && !is_tls(&stream).await => {
                        server.serve(Box::new(stream), Extensions::new()).await;
                    }
                    (stream, Some(tls)) => {
                        if let Some((stream, extensions)) = tls.accept(stream.boxed(), server.remote).await {
                            server.serve(Box::new(stream), extensions).await;
                        }
                    }
                    (stream, None) => server.serve(stream.boxed(), Extensions::new()).await,
                }
            };
            tokio::select! {
                biased;
                // It marks a spare connection, whose first request may have arrived already.
                () = slot.hold(&connection) => {}
                () = served => {}
                () = connection.abort.cancelled() => {}
                () = abort.cancelled() => {}
            }
        }));
    }
}

/// Returns whether one TCP socket serves both URLs.
pub(crate) fn share_socket(one: &Url, other: &Url) -> bool {
    let are_same_wildcard = one.is_wildcard() && other.is_wildcard() && one.port() == other.port();
    // The path of a Unix socket may look like a host with its port.
    !one.is_unix() && !other.is_unix() && (one.address() == other.address() || are_same_wildcard)
}

/// Connections that are still open after a listener has stopped accepting.
#[derive(Default)]
struct OpenConnections {
    tasks: TaskTracker,
    /// Cancel this to force the connections closed.
    abort: CancellationToken,
}

impl OpenConnections {
    /// Waits until the connections have ended. Closes those that remain after `drain_timeout`.
    async fn drain(self, drain_timeout: Duration) {
        let Self { tasks, abort } = self;
        tasks.close();
        if tokio::time::timeout(drain_timeout, tasks.wait()).await.is_err() {
            abort.cancel();
            tasks.wait().await;
        }
    }
}

/// Serves a connection that no [`Listener`] has accepted: a simulated one, or one that this member has dialed.
pub async fn serve_connection<S, M>(stream: impl Io, options: Options, service: S, meter: Arc<M>)
where
    M: Meter + 'static,
    S: Service<M>,
{
    Server::new(options, service, meter, None, CancellationToken::new()).serve_boxed(Box::new(stream)).await;
}

/// Everything that is needed to serve one connection. It isn't generic, so that hyper is compiled once.
struct Server {
    options: Options,
    service: Box<dyn Fn(Request<hyper::body::Incoming>) -> ResponseFuture + Send + Sync>,
    meter: Arc<dyn Meter>,
    remote: Option<SocketAddr>,
    diverts: bool,
    connection: Arc<Connection>,
    account: Option<Arc<Account>>,
}

impl Server {
    fn new<M: Meter + 'static>(
        options: Options,
        service: impl Service<M>,
        meter: Arc<M>,
        remote: Option<SocketAddr>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            options,
            meter: meter.clone(),
            service: Box::new(move |request| service(request, &meter)),
            remote,
            diverts: false,
            connection: Arc::new(Connection::new(stop)),
            account: None,
        }
    }

    fn executor(&self) -> Executor {
        if self.account.is_some() { Executor::Client } else { Executor::Internal }
    }

    fn serve_boxed(self, stream: Box<dyn Io>) -> BoxFuture<'static, ()> {
        Box::pin(self.serve(stream, Extensions::new()))
    }

    /// Serves the connection until it ends. Each request gets the extensions.
    async fn serve(self, mut stream: Box<dyn Io>, mut extensions: Extensions) {
        let mut builder = auto::Builder::new(self.executor());
        let Self { options, service, meter, remote, diverts, connection, account } = self;
        let stop = connection.drain.clone();
        if diverts {
            let Some(requested) = divert::wait_for_request(stream, &stop).await else {
                return;
            };
            stream = requested;
        }
        let certificate = extensions.get::<tls::CommonName>().map(|name| name.0.clone());
        let address = remote.map(|remote| SocketAddr::new(remote.ip().to_canonical(), remote.port()));
        let (stream_window, connection_window) = match &account {
            Some(account) => {
                stream = Box::new(short_reads::ShortReads { stream });
                (account.stream_window_bytes as u32, account.connection_window_bytes as u32)
            }
            None => (STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES),
        };
        extensions.insert(Remote { address, certificate, connection: Some(connection), account });
        // Write header names in Go's title case, because scripts match on them.
        builder
            .http1()
            // hyper's timeout would also close idle keep-alive connections. `FirstRequestTimeout` covers the first
            // request.
            .header_read_timeout(None)
            .max_buf_size(HTTP1_BUFFER_BYTES)
            .title_case_headers(true);
        builder
            .http2()
            .timer(TokioTimer::new())
            // grpc-go sends no date. `admin::serve` adds it to the responses that aren't gRPC.
            .auto_date_header(false)
            .max_concurrent_streams(options.max_concurrent_streams)
            .initial_stream_window_size(stream_window)
            .initial_connection_window_size(connection_window)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .max_header_list_size(HEADER_LIST_BYTES)
            .max_pending_accept_reset_streams(MAX_PENDING_RESETS)
            .max_local_error_reset_streams(MAX_ERROR_RESETS)
            .keep_alive_interval(options.keepalive_interval)
            .keep_alive_timeout(options.keepalive_timeout);
        let stream = JoinedWrites::new(stream);
        let io = TokioIo::new(Metered::new(
            LenientAuthority::new(Lingering::new(FirstRequestTimeout::new(
                ReadYields::new(stream.clone()),
                FIRST_REQUEST_TIMEOUT,
            ))),
            meter,
        ));
        let joined = stream.clone();
        let service = service_fn(move |mut request: Request<hyper::body::Incoming>| {
            if request.version() == Version::HTTP_2 {
                joined.enable();
            }
            request.extensions_mut().extend(extensions.clone());
            service(request)
        });
        let connection = builder.serve_connection_with_upgrades(io, service);
        tokio::pin!(connection);
        let result = tokio::select! {
            result = stream.drive(connection.as_mut()) => result,
            () = stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                stream.drive(connection).await
            }
        };
        if let Err(error) = result.unwrap_or_else(|error| Err(error.into())) {
            tracing::debug!(error = &*error, "a connection ended with an error");
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body::Frame;
    use http_body_util::BodyExt;
    use hyper::client::conn::http2;
    use hyper_util::rt::TokioExecutor;
    use quorate_telemetry::traffic::Totals;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, UnixStream};

    use super::*;
    use crate::testing::{
        DATA, HEADERS, PREFACE, RESET, SLOW, WATCH, connect, listen_in, options, read_frames, request, spawn_copy,
    };

    /// If the dual-stack wildcard were bound first, it would take the IPv6 address's port.
    #[tokio::test]
    #[ignore = "needs ipv6"]
    async fn ipv4_wildcard_and_ipv6_address_can_share_port() {
        let free = TcpListener::bind("[::1]:0").await.unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);
        let urls = [format!("http://0.0.0.0:{port}"), format!("http://[::1]:{port}")];
        let urls = urls.map(|url| Url::parse(&url).unwrap());
        assert_eq!(Listener::bind_all(&urls, None, &options()).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn watch_survives_mass_cancellation_on_same_connection() {
        const CALLS: usize = 1000;
        let dir = tempfile::tempdir().unwrap();
        let (from_server, mut to_server) = connect(dir.path()).await.into_split();
        let (client, held) = tokio::io::duplex(1 << 20);
        let (mut from_client, to_client) = tokio::io::split(held);
        spawn_copy(from_server, to_client);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await.unwrap();
        tokio::spawn(connection);
        let mut preface = [0; PREFACE.len()];
        from_client.read_exact(&mut preface).await.unwrap();
        to_server.write_all(&preface).await.unwrap();

        let (events, watch) = request(WATCH);
        let watching = tokio::spawn(sender.send_request(watch));
        events.send(Ok(Frame::data("before".into()))).await.unwrap();
        to_server.write_all(&read_frames(&mut from_client, DATA, 1).await).await.unwrap();
        let mut watched = watching.await.unwrap().unwrap().into_body();
        assert_eq!(watched.frame().await.unwrap().unwrap().into_data().unwrap(), "before");

        // Start and cancel the calls before the server has received any of them.
        let calls: Vec<_> = (0..CALLS).map(|_| sender.send_request(request(SLOW).1)).collect();
        let mut cancelled = read_frames(&mut from_client, HEADERS, CALLS).await;
        drop(calls);
        cancelled.extend(read_frames(&mut from_client, RESET, CALLS).await);
        to_server.write_all(&cancelled).await.unwrap();

        spawn_copy(from_client, to_server);
        events.send(Ok(Frame::data("after".into()))).await.unwrap();
        assert_eq!(watched.frame().await.unwrap().unwrap().into_data().unwrap(), "after");
    }

    #[tokio::test]
    async fn ipv4_and_ipv6_wildcards_share_one_socket() {
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);
        let urls = [format!("http://0.0.0.0:{port}"), format!("http://[::]:{port}")];
        let urls = urls.map(|url| Url::parse(&url).unwrap());
        assert_eq!(Listener::bind_all(&urls, None, &options()).await.unwrap().len(), 1);
    }

    #[test]
    fn urls_share_socket_when_only_scheme_differs() {
        for (one, other, expected) in [
            ("http://localhost:1", "https://localhost:1", true),
            ("http://localhost:1", "http://localhost:2", false),
            ("http://0.0.0.0:1", "http://127.0.0.1:1", false),
            ("http://localhost:1", "unix:localhost:1", false),
        ] {
            let [first, second] = [one, other].map(|url| Url::parse(url).unwrap());
            assert_eq!([share_socket(&first, &second), share_socket(&second, &first)], [expected; 2], "{one} {other}");
        }
    }

    #[tokio::test]
    async fn diverting_listener_closes_old_connections_and_serves_requests_on_new_ones() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, mut listeners) = listen_in(dir.path()).await;
        let (diverts, receiver) = watch::channel(false);
        let service = |request, _: &Totals| crate::admin::serve(axum::Router::new(), request);
        let listener = listeners.remove(0).divert_while(receiver);
        tokio::spawn(listener.serve(service, Arc::new(Semaphore::new(8)), Arc::default, CancellationToken::new()));
        for next in [true, false] {
            let stream = TokioIo::new(UnixStream::connect(&socket).await.unwrap());
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            let connection = tokio::spawn(connection);
            let probe = Request::get(WATCH).body(Body::empty()).unwrap();
            assert_eq!(sender.send_request(probe).await.unwrap().status(), 404);
            diverts.send_replace(next);
            connection.await.unwrap().unwrap();
        }
    }

    #[tokio::test]
    async fn early_http1_error_keeps_connection_or_announces_close() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, mut listeners) = listen_in(dir.path()).await;
        let service = |request, _: &Totals| crate::admin::serve(axum::Router::new(), request);
        tokio::spawn(listeners.remove(0).serve(
            service,
            Arc::new(Semaphore::new(8)),
            Arc::default,
            CancellationToken::new(),
        ));
        let mut stream = UnixStream::connect(&socket).await.unwrap();
        for (earlier_body, length, closes) in [("", 2, false), ("{}", 1 << 20, true)] {
            let request = format!("{earlier_body}POST / HTTP/1.1\r\nHost: m\r\nContent-Length: {length}\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            assert!(head.starts_with("HTTP/1.1 404") && head.contains("Connection: close") == closes, "{head}");
        }
    }
}
