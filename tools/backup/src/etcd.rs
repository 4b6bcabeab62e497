//! Connects and authenticates to cluster members.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_format::etcd_error::EtcdError;
use quorate_format::secret;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_rpc::{Call, Connection, metrics};
use quorate_tls::client::{Connector, Settings};
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::report::Reason;

/// etcd's default for `--max-txn-ops`.
pub const OPERATIONS_MAX: usize = 128;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(8);
/// A watch fragment has about 2 MiB, unless a single value is larger. A list of leases takes 11 bytes per lease.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const VERSION_BYTES_MAX: usize = 4096;
const METRICS_BYTES_MAX: usize = 16 << 20;
/// Even a throttled volume is faster than this.
const MIN_READ_BYTES_PER_SECOND: u64 = 10 << 20;
/// Hint appended to authentication and permission errors.
const ACCESS_ADVICE: &str = "use --user or a client certificate of a user with the role root";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid endpoint {endpoint}: use HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix:PATH")]
    Address { endpoint: String },
    #[error("certificates can't be used")]
    Certificates(#[from] quorate_tls::Error),
    #[error("{endpoint} can't be reached")]
    Connect { endpoint: String, source: tonic::transport::Error },
    #[error("can't log in as {user}: {}", status.message())]
    Login { user: String, status: Box<Status> },
    #[error("authentication is enabled, but no password can be read from {}", path.display())]
    PasswordFile { path: PathBuf, source: io::Error },
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Address { .. } | Self::Certificates(_) => Reason::InvalidArguments,
            Self::Connect { .. } => Reason::ClusterUnavailable,
            Self::Login { status, .. } => reason(status),
            Self::PasswordFile { .. } => Reason::ClusterDenied,
        }
    }
}

/// Maps a gRPC status to the failure reason in the report.
pub fn reason(status: &Status) -> Reason {
    // etcd sends some denials with the codes InvalidArgument and Unknown.
    let is_denied = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        || EtcdError::of(status.message()).is_some_and(EtcdError::is_denial);
    if is_denied { Reason::ClusterDenied } else { Reason::ClusterUnavailable }
}

/// Returns whether the auth token has expired or predates the current auth revision.
pub fn is_token_stale(status: &Status) -> bool {
    // The Maintenance service of etcd 3.5 sends its errors with the code Unknown.
    status.code() == Code::Unauthenticated
        || status.message().ends_with("invalid auth token")
        || EtcdError::of(status.message()) == Some(EtcdError::AuthOldRevision)
}

/// Returns whether a transaction was refused because it has too many operations.
pub fn has_too_many_operations(status: &Status) -> bool {
    status.code() == Code::InvalidArgument && EtcdError::of(status.message()) == Some(EtcdError::TooManyOps)
}

/// Returns whether a request exceeded the server's `--max-request-bytes` or gRPC's message size limit.
pub fn is_too_large(status: &Status) -> bool {
    let by_grpc =
        status.code() == Code::ResourceExhausted && status.message().contains("received message larger than max");
    by_grpc
        || status.code() == Code::InvalidArgument && EtcdError::of(status.message()) == Some(EtcdError::RequestTooLarge)
}

/// Returns whether a request was refused by a user limit or by backpressure. It had no effect.
pub fn is_rate_limited(status: &Status) -> bool {
    status.message().contains("too many requests")
}

/// Returns a cheap linearizable read, whose header has the cluster's current revision.
pub fn revision_request() -> RangeRequest {
    RangeRequest { key: Bytes::from_static(b"\0"), count_only: true, ..RangeRequest::default() }
}

/// Returns the status message, with a hint if access was denied.
pub fn explain(status: &Status) -> String {
    match reason(status) {
        Reason::ClusterDenied => format!("{} ({ACCESS_ADVICE})", status.message()),
        _ => status.message().to_owned(),
    }
}

/// Parses a hexadecimal cluster ID.
pub fn parse_id(text: &str) -> Result<u64, std::num::ParseIntError> {
    u64::from_str_radix(text, 16)
}

/// Normalizes a cluster ID to the manifest's format: lowercase hexadecimal without leading zeros.
pub fn normalize_id(text: &str) -> Result<String, std::num::ParseIntError> {
    parse_id(text).map(|id| format!("{id:x}"))
}

/// Credentials of an etcd user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub password: Password,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    Literal(String),
    /// A file that is read at each login, so that a running command survives a password rotation.
    File(PathBuf),
}

impl Password {
    fn read(&self) -> Result<String, Error> {
        match self {
            Self::Literal(password) => Ok(password.clone()),
            Self::File(path) => read_password(path),
        }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Password").finish_non_exhaustive()
    }
}

/// Returns the timeout for an RPC for which the member reads its whole database.
pub fn scan_timeout(base: Duration, database_bytes: u64) -> Duration {
    base + Duration::from_secs(database_bytes / MIN_READ_BYTES_PER_SECOND)
}

/// Reads a password from a file. Ignores one trailing line break, as the operator does in a Secret.
pub fn read_password(path: &Path) -> Result<String, Error> {
    let to_error = |source| Error::PasswordFile { path: path.to_owned(), source };
    let text = std::fs::read_to_string(path).map_err(to_error)?;
    match text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(&text) {
        "" => Err(to_error(io::Error::other("the file is empty"))),
        password => Ok(password.to_owned()),
    }
}

/// The endpoints of a cluster and the credentials for connecting to it.
#[derive(Clone, Debug, Default)]
pub struct ClusterAccess {
    /// Addresses in the formats that etcdctl accepts.
    pub endpoints: Vec<String>,
    pub ca_file: Option<PathBuf>,
    /// Client certificate and its private key.
    pub key_pair: Option<(PathBuf, PathBuf)>,
    pub user: Option<User>,
}

impl ClusterAccess {
    /// Connects to one of the members, without logging in.
    async fn connect(&self, endpoint: &str) -> Result<Connection, Error> {
        let (dial, address) = self.dialer(endpoint)?;
        let connected = Connection::open(dial, address, CONNECT_TIMEOUT).await;
        connected.map_err(|source| Error::Connect { endpoint: secret::address(endpoint), source })
    }

    /// Returns the version that all members support, which only HTTP reports. `None` if the request fails.
    pub async fn cluster_version(&self, endpoint: &str) -> Option<String> {
        let (dial, address) = self.dialer(endpoint).ok()?;
        let body = dial.with_http1().get(&address, "/version").await.ok()?.into_body();
        let json = axum::body::to_bytes(axum::body::Body::new(body), VERSION_BYTES_MAX).await.ok()?;
        Some(serde_json::from_slice::<serde_json::Value>(&json).ok()?.get("etcdcluster")?.as_str()?.to_owned())
    }

    pub async fn metrics(&self, endpoint: &str) -> Option<String> {
        let (dial, address) = self.dialer(endpoint).ok()?;
        metrics::scrape(&dial.with_http1(), &address, METRICS_BYTES_MAX).await.ok()
    }

    fn dialer(&self, endpoint: &str) -> Result<(Dialer, Address), Error> {
        // As in etcdctl, an address without a scheme uses TLS if a CA or client certificate is set.
        let address = Address::parse(endpoint, self.key_pair.is_some() || self.ca_file.is_some());
        let address = address.map_err(|_| Error::Address { endpoint: secret::address(endpoint) })?;
        let dial = match address.is_tls() {
            true => {
                let (key_pair, ca_file) = (self.key_pair.clone(), self.ca_file.clone());
                Dialer::new(Connector::new(Settings { pair: key_pair, ca_file, ..Settings::default() })?)
            }
            false => Dialer::default(),
        };
        Ok((dial, address))
    }

    /// Connects to one of the members, and logs in if there is a user.
    pub async fn session(&self, endpoint: &str) -> Result<Session, Error> {
        let session = Session::new(self.connect(endpoint).await?, self.user.clone());
        session.log_in().await?;
        Ok(session)
    }
}

/// A connection to a member, and the user's token. Clones share both.
#[derive(Clone)]
pub struct Session {
    connection: Arc<Mutex<Connection>>,
    user: Option<User>,
}

impl Session {
    pub fn new(connection: Connection, user: Option<User>) -> Self {
        let connection = Connection { max_response_bytes: RESPONSE_BYTES_MAX, ..connection };
        Self { connection: Arc::new(Mutex::new(connection)), user }
    }

    /// Returns the connection with the current token.
    pub fn connection(&self) -> Connection {
        self.connection.lock().clone()
    }

    pub async fn call<C: Call>(&self, request: C) -> Result<C::Response, Status> {
        self.connection().call(request).await
    }

    /// Watches all keys. The caller must keep the sender, because dropping it ends the request stream.
    pub async fn watch_all(
        &self,
        start_revision: i64,
    ) -> Result<(mpsc::Sender<WatchRequest>, Streaming<WatchResponse>), Status> {
        let create = WatchCreateRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            start_revision,
            progress_notify: true,
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let (sender, receiver) = mpsc::channel(4);
        let requests = tokio_stream::once(create).chain(ReceiverStream::new(receiver));
        // Without `require_leader`, a partitioned member would look like an idle cluster.
        let connection = Connection { require_leader: true, ..self.connection() };
        let mut client = WatchClient::new(connection.transport()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        Ok((sender, client.watch(requests).await?.into_inner()))
    }

    /// Returns the name and the current password of the user, if it has a readable one.
    pub fn credentials(&self) -> Option<(String, String)> {
        let User { name, password } = self.user.as_ref()?;
        Some((name.clone(), password.read().ok()?))
    }

    /// Fetches a new auth token; tokens expire after five minutes by default. Does nothing without a user.
    pub async fn log_in(&self) -> Result<(), Error> {
        let Some(User { name, password }) = &self.user else { return Ok(()) };
        let password = password.read();
        let connection = self.connection();
        // An unreadable file matters only if authentication is enabled, which the response shows.
        let login = connection.authenticate(name, password.as_deref().unwrap_or_default());
        let response = tokio::time::timeout(LOGIN_TIMEOUT, login).await;
        let timed_out = || {
            Status::deadline_exceeded("timed out; password authentication needs a quorum, a client certificate doesn't")
        };
        self.connection.lock().token = match response.unwrap_or_else(|_| Err(timed_out())) {
            Ok(token) => token,
            // Continue without a token, so that the same command works before and after `etcdctl auth enable`.
            Err(status) if EtcdError::of(status.message()) == Some(EtcdError::AuthNotEnabled) => None,
            Err(status) => {
                password?;
                return Err(Error::Login { user: name.clone(), status: Box::new(status) });
            }
        };
        Ok(())
    }
}
