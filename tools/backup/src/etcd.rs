//! Connects and authenticates to cluster members.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use quorate_format::etcd_error::EtcdError;
use quorate_format::secret;
use quorate_proto::etcdserverpb::AuthenticateRequest;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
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
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Address { .. } | Self::Certificates(_) => Reason::InvalidArguments,
            Self::Connect { .. } => Reason::ClusterUnavailable,
            Self::Login { status, .. } => reason(status),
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
    status.code() == Code::Unauthenticated || EtcdError::of(status.message()) == Some(EtcdError::AuthOldRevision)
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
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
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
    pub async fn connect(&self, endpoint: &str) -> Result<Channel, Error> {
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
        let channel = self.connect(endpoint).await?;
        let mut session = Session { channel, user: self.user.clone(), token: TokenInterceptor(None) };
        session.log_in().await?;
        Ok(session)
    }
}

/// A connection to a member, and the user's token.
#[derive(Clone)]
pub struct Session {
    channel: Channel,
    user: Option<User>,
    token: TokenInterceptor,
}

/// Adds the token to each request.
#[derive(Clone)]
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
    /// Returns the transport for a gRPC client, with the current token.
    pub fn transport(&self) -> InterceptedService<Channel, TokenInterceptor> {
        InterceptedService::new(self.channel.clone(), self.token.clone())
    }

    /// Fetches a new auth token; tokens expire after five minutes by default. Does nothing without a user.
    pub async fn log_in(&mut self) -> Result<(), Error> {
        let Some(User { name, password }) = &self.user else { return Ok(()) };
        let request = AuthenticateRequest { name: name.clone(), password: password.clone() };
        let mut client = AuthClient::new(self.channel.clone());
        let response = tokio::time::timeout(LOGIN_TIMEOUT, client.authenticate(request)).await;
        let timed_out = || {
            Status::deadline_exceeded("timed out; password authentication needs a quorum, a client certificate doesn't")
        };
        self.token = match response.unwrap_or_else(|_| Err(timed_out())) {
            Ok(response) => TokenInterceptor(response.into_inner().token.parse().ok()),
            // Continue without a token, so that the same command works before and after `etcdctl auth enable`.
            Err(status) if EtcdError::of(status.message()) == Some(EtcdError::AuthNotEnabled) => TokenInterceptor(None),
            Err(status) => return Err(Error::Login { user: name.clone(), status: Box::new(status) }),
        };
        Ok(())
    }
}
