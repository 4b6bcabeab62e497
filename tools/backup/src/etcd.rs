//! Connects and authenticates to cluster members.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_format::etcd_error::EtcdError;
use quorate_format::secret;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::{AuthenticateRequest, Compare};
use quorate_tls::client::{Connector, Settings};
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use quorate_tls::net::grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::report::Reason;

/// etcd's default for `--max-txn-ops`.
pub const OPERATIONS_MAX: usize = 128;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(8);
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

/// Builds a txn compare for one key.
pub fn compare(key: &Bytes, result: CompareResult, wanted: TargetUnion) -> Compare {
    let target = match wanted {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    };
    Compare {
        result: result.into(),
        target: target.into(),
        key: key.clone(),
        target_union: Some(wanted),
        ..Compare::default()
    }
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

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Password").finish_non_exhaustive()
    }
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
    async fn connect(&self, endpoint: &str) -> Result<Channel, Error> {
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
        let target = grpc::endpoint(&address).connect_timeout(CONNECT_TIMEOUT);
        let connected = target.connect_with_connector(dial.connector(address)).await;
        connected.map_err(|source| Error::Connect { endpoint: secret::address(endpoint), source })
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
    channel: Channel,
    user: Option<User>,
    token: Arc<Mutex<TokenInterceptor>>,
}

pub type Transport = InterceptedService<Channel, TokenInterceptor>;

/// Adds the token to each request.
#[derive(Clone, Default)]
pub struct TokenInterceptor(Option<AsciiMetadataValue>);

impl Interceptor for TokenInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

impl Session {
    pub fn new(channel: Channel, user: Option<User>) -> Self {
        Self { channel, user, token: Arc::default() }
    }

    /// Returns the transport for a gRPC client, with the current token.
    pub fn transport(&self) -> Transport {
        InterceptedService::new(self.channel.clone(), self.token.lock().clone())
    }

    /// Fetches a new auth token; tokens expire after five minutes by default. Does nothing without a user.
    pub async fn log_in(&self) -> Result<(), Error> {
        let Some(User { name, password }) = &self.user else { return Ok(()) };
        let password = match password {
            Password::Literal(password) => Ok(password.clone()),
            Password::File(path) => read_password(path),
        };
        // An unreadable file matters only if authentication is enabled, which the response shows.
        let request =
            AuthenticateRequest { name: name.clone(), password: password.as_deref().unwrap_or_default().to_owned() };
        let mut client = AuthClient::new(self.channel.clone());
        let response = tokio::time::timeout(LOGIN_TIMEOUT, client.authenticate(request)).await;
        let timed_out = || {
            Status::deadline_exceeded("timed out; password authentication needs a quorum, a client certificate doesn't")
        };
        *self.token.lock() = match response.unwrap_or_else(|_| Err(timed_out())) {
            Ok(response) => TokenInterceptor(response.into_inner().token.parse().ok()),
            // Continue without a token, so that the same command works before and after `etcdctl auth enable`.
            Err(status) if EtcdError::of(status.message()) == Some(EtcdError::AuthNotEnabled) => TokenInterceptor(None),
            Err(status) => {
                password?;
                return Err(Error::Login { user: name.clone(), status: Box::new(status) });
            }
        };
        Ok(())
    }
}
