//! The record of one client request. It never holds values, passwords or tokens.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::insight as pb;
use tonic::Code;

/// A unary RPC, the start of a stream, the creation of a watcher, or a lease renewal.
#[derive(Debug, Clone, Default)]
pub struct Call {
    /// The gRPC path, such as `/etcdserverpb.KV/Put`.
    pub path: &'static str,
    pub kind: Kind,
    pub client: Client,
    /// For a transaction, the compares and both branches; once it has a response, only the executed branch.
    pub keys: Vec<KeyRange>,
    /// The user, role, member or rule that the request names. Users chose this text.
    pub subject: String,
    /// The lease that the request names or has granted, or 0.
    pub lease: i64,
    pub request_bytes: usize,
    pub outcome: Outcome,
}

impl Call {
    /// Returns the method's name, such as `Put`.
    pub fn method(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Kind {
    /// Reads keys.
    Read,
    /// Puts keys, and deletes none.
    Write,
    /// Deletes keys, also by revoking their lease. A transaction may put other keys.
    Delete,
    Watch,
    /// Grants a lease.
    Lease,
    /// Renews a lease.
    Renewal,
    /// Logs in.
    Login,
    /// Changes authentication, users, roles, members or the policy.
    Admin,
    /// Compacts, defragments, takes a snapshot, changes alarms or moves the leader.
    Maintenance,
    /// Reads anything except keys. Includes health checks.
    #[default]
    Status,
}

/// The sender of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// The authenticated user.
    pub user: Option<Arc<str>>,
    /// The CN of the verified client certificate.
    pub certificate: Option<Arc<str>>,
    /// `None` on a Unix socket.
    pub address: Option<SocketAddr>,
}

impl Client {
    /// Returns the user, or else the certificate's CN. Empty for an anonymous client.
    pub fn name(&self) -> &str {
        self.user.as_deref().or(self.certificate.as_deref()).unwrap_or_default()
    }
}

impl From<&Client> for pb::Client {
    fn from(client: &Client) -> Self {
        Self {
            user: client.user.as_deref().unwrap_or_default().to_owned(),
            certificate: client.certificate.as_deref().unwrap_or_default().to_owned(),
            address: client.address.map(|address| address.to_string()).unwrap_or_default(),
        }
    }
}

/// A key or range in etcd's notation. The bytes share the request's buffer, so copy them to keep them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    pub access: Access,
    pub key: Bytes,
    pub range_end: Bytes,
}

impl KeyRange {
    /// Returns true if the range can contain a key with this prefix.
    pub fn touches(&self, prefix: &[u8]) -> bool {
        let ends_after = *self.range_end == [0] || *self.range_end > *prefix;
        self.key.starts_with(prefix) || (*self.key < *prefix && ends_after)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Put,
    Delete,
}

#[derive(Debug, Clone)]
pub struct Outcome {
    /// `Cancelled` if the client left before the response. A write may have taken effect nevertheless.
    pub code: Code,
    pub error: String,
    /// Authentication is enabled, and the client has no user.
    pub lacks_login: bool,
    /// The revision in the response's header, or 0.
    pub revision: i64,
    /// The number of returned keys.
    pub count: i64,
    /// The number of deleted keys.
    pub deleted: i64,
    pub response_bytes: usize,
    pub latency: Duration,
}

impl Default for Outcome {
    fn default() -> Self {
        Self {
            code: Code::Cancelled,
            error: String::new(),
            lacks_login: false,
            revision: 0,
            count: 0,
            deleted: 0,
            response_bytes: 0,
            latency: Duration::ZERO,
        }
    }
}
