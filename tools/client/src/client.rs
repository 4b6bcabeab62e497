//! The etcd client: sends RPCs with retries and endpoint failover, within the command timeout.

use std::time::Duration;

use quorate_proto::etcdserverpb::{AuthenticateRequest, MemberListRequest};
use quorate_rpc::{Call, Connection, Token, Transport, parse_token};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Channel;

use crate::connection::backoff::ConnectBackoff;
use crate::globals::Globals;
use crate::output::Json;
use crate::retry::RetryState;
use crate::{Credentials, Endpoint, Error, log};

/// Delay before a retry, as in etcd's client.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// How long an endpoint may take to connect before the next one is tried too, as in gRPC's `pick_first`.
const NEXT_ENDPOINT_DELAY: Duration = Duration::from_millis(250);
/// Maximum size of a request, unless `--max-request-bytes` is set.
const DEFAULT_MAX_REQUEST_BYTES: usize = 2 * 1024 * 1024;
/// Maximum size of a response, unless `--max-recv-bytes` is set.
const DEFAULT_MAX_RECV_BYTES: usize = i32::MAX as usize;

const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
const NO_USER: &str = "etcdserver: user name is empty";
const BAD_TOKEN: &str = "etcdserver: invalid auth token";
const AUTH_OLD_REVISION: &str = "etcdserver: revision of auth store is old";

/// A client of one cluster. It connects lazily and sticks to an endpoint until it fails. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    endpoints: Vec<Endpoint>,
    /// Index into `endpoints`. `channel` is the connection to that endpoint.
    current: usize,
    channel: Option<Channel>,
    login: Option<Login>,
    token: Option<Token>,
    /// Whether the auth token is fresh, so that the next stream can use it without authenticating again.
    token_is_new: bool,
    command_timeout: Duration,
    max_request_bytes: usize,
    max_recv_bytes: usize,
    /// Whether to suppress the warnings about failed RPC attempts.
    is_quiet: bool,
    /// See [`Connection::is_undo`].
    pub is_undo: bool,
}

/// User name and password with which to request a token.
#[derive(Clone)]
struct Login {
    name: String,
    password: String,
    /// Whether the next RPC must log in first. Without a token, it would run as the client certificate's user.
    is_pending: bool,
    /// Whether a member without a leader rejects the login instead of waiting for an election.
    require_leader: bool,
}

impl Client {
    /// Creates a client for the endpoints in the flags. Logs in if there is a user.
    pub async fn open(globals: &Globals) -> Result<Self, Error> {
        Self::open_endpoints(globals, &globals.endpoint_list()).await
    }

    /// Creates a client for `endpoints`. Everything else comes from the flags.
    pub async fn open_endpoints(globals: &Globals, endpoints: &[String]) -> Result<Self, Error> {
        let mut client = Self::new(globals, endpoints, false)?;
        if client.login.is_some() {
            client.first_login(globals.connect_timeout()).await.map_err(|error| Error::Login(Box::new(error)))?;
        }
        Ok(client)
    }

    /// etcd's client gives the connection and the login one dial timeout together. But a busy member can need longer to
    /// hash the password, so here the login has as much time as any other request.
    async fn first_login(&mut self, dial_timeout: Duration) -> Result<(), Error> {
        let dial_deadline = Instant::now() + dial_timeout;
        if let Err(error) = self.connect_until(dial_deadline).await {
            self.warn_of_failure(AuthenticateRequest::PATH, 0, &error);
            return Err(error);
        }
        self.log_in_until(self.deadline().max(dial_deadline)).await
    }

    /// Creates a client that logs in with its first RPC. Its logins fail fast on a member without a leader.
    pub fn lazy(globals: &Globals) -> Result<Self, Error> {
        Self::new(globals, &globals.endpoint_list(), true)
    }

    fn new(globals: &Globals, endpoints: &[String], login_requires_leader: bool) -> Result<Self, Error> {
        let endpoints: Vec<Endpoint> =
            endpoints.iter().map(|endpoint| Endpoint::parse(endpoint, globals)).collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::NoEndpoint);
        }
        let (max_request_bytes, max_recv_bytes) =
            message_size_limits(globals.max_request_bytes, globals.max_recv_bytes)?;
        let mut client = Self {
            endpoints,
            current: 0,
            channel: None,
            login: None,
            token: None,
            token_is_new: false,
            command_timeout: globals.command_timeout,
            max_request_bytes,
            max_recv_bytes,
            is_quiet: false,
            is_undo: false,
        };
        match Credentials::from_flags(globals) {
            None => {}
            Some(Credentials::Token(token)) => client.token = Some(parse_token(&token).ok_or(Error::BadToken)?),
            Some(Credentials::Password { name, password }) => {
                client.login = Some(Login { name, password, is_pending: true, require_leader: login_requires_leader });
            }
        }
        Ok(client)
    }

    /// Suppresses the warnings about failed RPC attempts, for callers that report errors themselves.
    pub fn without_warnings(self) -> Self {
        Self { is_quiet: true, ..self }
    }

    /// Returns a client with the same credentials for another endpoint. It connects lazily.
    pub fn with_endpoint(&self, endpoint: Endpoint) -> Self {
        Self { endpoints: vec![endpoint], current: 0, channel: None, ..self.clone() }
    }

    /// Returns one client per endpoint. Each tries its own endpoint first, over a new connection.
    pub fn per_endpoint(&self) -> impl Iterator<Item = Self> {
        (0..self.endpoints.len()).map(|current| Self { current, channel: None, ..self.clone() })
    }

    /// Returns whether the connected member has a leader, or `None` if it doesn't respond. This needs no login or
    /// permission, because servers check the `hasleader` header before the credentials.
    pub async fn has_leader(&mut self, deadline: Instant) -> Option<bool> {
        match self.attempt_until(&MemberListRequest { linearizable: false }, true, deadline).await {
            Err(error) if error.is_no_leader() => Some(false),
            Err(error) if error.is_transient() && !error.is_from_learner() => None,
            Ok(_) | Err(_) => Some(true),
        }
    }

    /// Fetches an auth token, if a user is configured.
    pub async fn log_in_until(&mut self, deadline: Instant) -> Result<(), Error> {
        let Some(login) = &mut self.login else { return Ok(()) };
        login.is_pending = true;
        let login = login.clone();
        self.token = None;
        match self.authenticate_until(&login, deadline).await {
            Ok(token) => self.token = Some(token.ok_or(Error::BadToken)?),
            Err(error) => {
                self.warn_of_failure(AuthenticateRequest::PATH, 0, &error);
                if error.message() != Some(AUTH_NOT_ENABLED) {
                    return Err(error);
                }
                // Authentication is disabled, so no token is needed.
            }
        }
        self.login = Some(Login { is_pending: false, ..login });
        self.token_is_new = true;
        Ok(())
    }

    async fn authenticate_until(&mut self, login: &Login, deadline: Instant) -> Result<Option<Token>, Error> {
        let mut untried = self.endpoints.len();
        loop {
            let connection = self.connection_until(login.require_leader, deadline).await?;
            let response = timeout_at(deadline, connection.authenticate(&login.name, &login.password)).await;
            untried -= 1;
            match response.map_err(|_| Error::Deadline(None))?.map_err(Error::from) {
                Err(error) if error.is_member_local_fault() && untried > 0 => self.next_endpoint(),
                response => return response,
            }
        }
    }

    /// Returns the endpoints as the user wrote them.
    pub fn endpoints(&self) -> Vec<&str> {
        self.endpoints.iter().map(Endpoint::name).collect()
    }

    /// Sends a unary RPC with the command timeout.
    pub async fn call<C: Call>(&mut self, request: C) -> Result<C::Response, Error> {
        self.call_until(request, Instant::now() + self.command_timeout).await
    }

    /// Sends a unary RPC, failing over between endpoints until the deadline. A request that may have reached a server
    /// is retried only if that is safe.
    pub async fn call_until<C: Call>(&mut self, request: C, deadline: Instant) -> Result<C::Response, Error> {
        let bytes = request.encoded_len();
        if bytes > self.max_request_bytes {
            return Err(Error::TooLarge { bytes, limit: self.max_request_bytes });
        }
        if self.login.as_ref().is_some_and(|login| login.is_pending) {
            self.log_in_until(deadline).await?;
        }
        let mut failures = RetryState::default();
        loop {
            let error = match self.attempt_until(&request, false, deadline).await {
                Ok(response) => return Ok(response),
                Err(error) if C::IS_EXTENSION && error.is_unimplemented() => return Err(Error::Unsupported),
                Err(error) => error,
            };
            if let Some(attempt) = failures.add(&error) {
                self.warn_of_failure(C::PATH, attempt, &error);
            }
            if failures.is_exhausted(self.endpoints.len()) {
                return Err(error);
            } else if self.needs_token_refresh(&error) {
                self.log_in_until(deadline).await?;
            } else if error.is_unavailable() && C::IDEMPOTENT || error.is_refused_by_member() {
                self.next_endpoint();
            } else {
                return Err(error);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn attempt_until<C: Call>(
        &mut self,
        request: &C,
        require_leader: bool,
        deadline: Instant,
    ) -> Result<C::Response, Error> {
        let connection = self.connection_until(require_leader, deadline).await?;
        let response = timeout_at(deadline, connection.call(request.clone())).await;
        Ok(response.map_err(|_| Error::Deadline(None))??)
    }

    /// Returns whether the RPC should be retried with a new auth token, because the token has expired or predates the
    /// auth revision. A token from `--auth-jwt-token` can't be refreshed.
    fn needs_token_refresh(&self, error: &Error) -> bool {
        match error.message() {
            Some(NO_USER) => self.login.is_some(),
            // A client authenticated by mTLS has no token and only needs to retry.
            Some(BAD_TOKEN | AUTH_OLD_REVISION) => self.login.is_some() || self.token.is_none(),
            _ => false,
        }
    }

    /// Returns a connection for a stream. The stream must accept messages up to [`Client::max_recv_bytes`].
    pub async fn channel_until(&mut self, deadline: Instant) -> Result<Transport, Error> {
        self.stream_channel_until(false, deadline).await
    }

    /// Like [`Client::channel_until`], but the server closes the stream when it loses its leader.
    pub async fn leader_channel_until(&mut self, deadline: Instant) -> Result<Transport, Error> {
        self.stream_channel_until(true, deadline).await
    }

    /// Returns a connection for a streaming RPC, with a fresh auth token. Logging in beforehand avoids having to
    /// recognize an expired token, which servers report differently for each kind of stream.
    async fn stream_channel_until(&mut self, require_leader: bool, deadline: Instant) -> Result<Transport, Error> {
        if !std::mem::take(&mut self.token_is_new) {
            self.log_in_until(deadline).await?;
            self.token_is_new = false;
        }
        Ok(self.connection_until(require_leader, deadline).await?.transport())
    }

    pub fn max_recv_bytes(&self) -> usize {
        self.max_recv_bytes
    }

    /// Returns the deadline of a command that starts now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.command_timeout
    }

    /// Drops the current connection. The next call uses the next endpoint.
    pub fn next_endpoint(&mut self) {
        self.channel = None;
        self.current = (self.current + 1) % self.endpoints.len();
    }

    async fn connection_until(&mut self, require_leader: bool, deadline: Instant) -> Result<Connection, Error> {
        let channel = self.connect_until(deadline).await?;
        let token = self.token.clone();
        Ok(Connection {
            token,
            require_leader,
            is_undo: self.is_undo,
            max_response_bytes: self.max_recv_bytes,
            ..Connection::new(channel)
        })
    }

    /// Returns the current channel, or connects to the first endpoint that accepts. If all endpoints refuse, retries
    /// with backoff.
    async fn connect_until(&mut self, deadline: Instant) -> Result<Channel, Error> {
        if let Some(channel) = &self.channel {
            return Ok(channel.clone());
        }
        let mut backoff = ConnectBackoff::new();
        let mut last_error = None;
        loop {
            match timeout_at(deadline, self.connect_to_any(&mut last_error)).await {
                Ok(Some(channel)) => return Ok(self.channel.insert(channel).clone()),
                Ok(None) => {}
                Err(_) => return Err(Error::Deadline(last_error)),
            }
            if timeout_at(deadline, sleep(backoff.next_delay())).await.is_err() {
                return Err(Error::Deadline(last_error));
            }
        }
    }

    /// Tries each endpoint once, from the current one on. The attempts overlap, because a member that is starting or
    /// can't serve accepts connections without responding.
    async fn connect_to_any(&mut self, last_error: &mut Option<String>) -> Option<Channel> {
        let count = self.endpoints.len();
        // By then, every other endpoint has been tried.
        let prompt_delay = NEXT_ENDPOINT_DELAY * count as u32;
        let mut untried = (self.current..count).chain(0..self.current).peekable();
        let mut attempts = JoinSet::new();
        loop {
            if let Some(index) = untried.next() {
                let endpoint = self.endpoints.get(index)?.clone();
                attempts.spawn(async move { (index, endpoint.connect(prompt_delay).await) });
            }
            tokio::select! {
                biased;
                attempt = attempts.join_next() => match attempt?.ok()? {
                    (index, Ok(channel)) => {
                        self.current = index;
                        return Some(channel);
                    }
                    (_, Err(refused)) => *last_error = Some(refused),
                },
                () = sleep(NEXT_ENDPOINT_DELAY), if untried.peek().is_some() => {}
            }
        }
    }

    fn warn_of_failure(&self, method: &str, attempt: u32, error: &Error) {
        if self.is_quiet {
            return;
        }
        let fields = vec![
            ("logger", Json::from("etcd-client")),
            ("target", Json::from(format!("etcd-endpoints://{}", self.endpoints().join(",")))),
            ("method", Json::from(method)),
            ("attempt", Json::from(attempt)),
            ("error", Json::from(error.detail())),
        ];
        log::warn("retrying of unary invoker failed", fields);
    }
}

/// Returns the maximum sizes of requests and responses, in bytes. A value that isn't positive is replaced with the
/// default.
fn message_size_limits(request: i64, recv: i64) -> Result<(usize, usize), Error> {
    let given = |flag| usize::try_from(flag).ok().filter(|bytes| *bytes > 0);
    match (given(request), given(recv)) {
        (Some(send_bytes), Some(recv_bytes)) if send_bytes > recv_bytes => {
            Err(Error::Limits { recv_bytes, send_bytes })
        }
        (request, recv) => {
            let recv = recv.map_or(DEFAULT_MAX_RECV_BYTES, |bytes| bytes.min(DEFAULT_MAX_RECV_BYTES));
            Ok((request.unwrap_or(DEFAULT_MAX_REQUEST_BYTES), recv))
        }
    }
}

#[cfg(test)]
impl Client {
    /// Creates a client with the default flags.
    pub(crate) async fn with_defaults(endpoints: &[String]) -> Self {
        Self::open_endpoints(&Globals::default(), endpoints).await.unwrap()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use clap::Parser;
    use http_body_util::{BodyExt, Full};
    use hyper::body::Incoming;
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use quorate_proto::etcdserverpb::{PutRequest, RangeRequest};
    use tokio::net::TcpListener;
    use tonic::Status;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        globals: Globals,
    }

    /// The mock server accepts a connection and closes it at once. A real server does that when the client omits its
    /// certificate or doesn't use TLS.
    #[tokio::test]
    async fn connection_closed_by_server_is_retried_like_refused_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            drop(listener.accept().await);
            // Wait until the client reconnects, which shows that it noticed the closed connection. Then advance the
            // clock to expire its command timeout.
            let _second = listener.accept().await;
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(3600)).await;
            std::future::pending::<()>().await;
        });
        let flags = Flags::parse_from(["etcdctl", "--command-timeout=1h"]);
        let mut client = Client::open_endpoints(&flags.globals, &[endpoint]).await.unwrap();
        let error = client.call(PutRequest::default()).await.unwrap_err();
        assert!(matches!(error, Error::Deadline(Some(_))), "{error:?}");
    }

    #[tokio::test]
    async fn login_may_outlast_the_dial_timeout() {
        const WRONG: &str = "etcdserver: authentication failed, invalid user ID or password";
        let (endpoint, _) = start_slow_server(WRONG, Duration::from_secs(3)).await;
        let flags = Flags::parse_from(["etcdctl", "--user=a:b", "--command-timeout=1h"]);
        let error = Client::open_endpoints(&flags.globals, &[endpoint]).await.err().unwrap();
        assert!(matches!(&error, Error::Login(cause) if cause.message() == Some(WRONG)), "{error:?}");
    }

    /// Starts a server that fails every RPC with this message. Returns its address and a request counter.
    async fn start_failing_server(text: &'static str) -> (String, Arc<AtomicUsize>) {
        start_slow_server(text, Duration::ZERO).await
    }

    async fn start_slow_server(text: &'static str, delay: Duration) -> (String, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let calls = Arc::new(AtomicUsize::new(0));
        let counted = calls.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let counted = counted.clone();
                let service = service_fn(move |request: hyper::Request<Incoming>| {
                    counted.fetch_add(1, Ordering::Relaxed);
                    async move {
                        // A server that doesn't read the request would reset the stream.
                        let _ = request.into_body().collect().await;
                        sleep(delay).await;
                        Ok::<_, Infallible>(Status::unavailable(text).into_http::<Full<Bytes>>())
                    }
                });
                let server = http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        (endpoint, calls)
    }

    #[tokio::test]
    async fn member_with_full_disk_or_lost_data_is_tried_only_once() {
        for text in [
            "etcdserver: no space left on the disk of this member",
            "etcdserver: this member waits until the others have replaced it, because it has lost data",
        ] {
            let (first, second) = (start_failing_server(text).await, start_failing_server(text).await);
            let mut client = Client::with_defaults(&[first.0, second.0]).await;
            let error = client.call(RangeRequest::default()).await.unwrap_err();
            assert_eq!(error.to_string(), text);
            assert_eq!([first.1, second.1].map(|calls| calls.load(Ordering::Relaxed)), [1, 1], "{text}");
        }
    }

    #[tokio::test]
    async fn write_fails_over_only_if_it_had_no_effect() {
        const UNCERTAIN: &str = "etcdserver: no space left on the disk of this member";
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (waiting, _) = start_failing_server("etcdserver: this member is joining its cluster").await;
        let (full, calls) = start_failing_server(UNCERTAIN).await;
        let flags = Flags::parse_from(["etcdctl", "--dial-timeout=1h", "--command-timeout=30s"]);
        let endpoints = [silent.local_addr().unwrap().to_string(), waiting, full];
        let mut client = Client::open_endpoints(&flags.globals, &endpoints).await.unwrap();
        assert_eq!(client.call(PutRequest::default()).await.unwrap_err().to_string(), UNCERTAIN);
        assert_eq!(calls.load(Ordering::Relaxed), 1);
    }
}
