//! The operator's etcd client. The Auth RPCs are in [`auth`].

mod auth;
pub mod client_tls;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_format::etcd_error::EtcdError;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, HashKvRequest, MemberAddRequest, MemberListRequest,
    MemberListResponse, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest,
    StatusRequest, StatusResponse,
};
use quorate_proto::insight::{UsageRequest, UsageResponse};
use quorate_proto::policy;
use quorate_proto::policy::change::Change;
use quorate_proto::takeover::{self, FinalizeRequest};
pub use quorate_rpc::Token;
use quorate_rpc::{Call, Connection};
use quorate_tls::client::Connector;
use quorate_tls::net::address::{self, Address};
use quorate_tls::net::dial::Dialer;
use rustls::ClientConfig;
use tonic::{Code, Response, Status};

/// Timeout for connecting and for reads.
const RPC_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for RPCs that go through Raft. It exceeds etcd's own request timeout, which is 7 s with the default election
/// timeout.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for visiting every key in a member's index.
const USAGE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for RPCs that scan or rewrite the whole database. A member continues a compaction or a defragmentation after
/// it expires. RPCs whose result is needed get `read_time` on top, which depends on the database size.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{member} has an invalid address")]
    Address { member: String, source: address::Error },
    #[error("{member} can't be reached")]
    Connect { member: String, source: tonic::transport::Error },
    #[error("{member} responded: {}", status.message())]
    Rpc { member: String, status: Box<Status> },
}

impl Error {
    /// Returns whether the member is up but failed to authenticate or authorize the operator.
    pub fn is_denied(&self) -> bool {
        self.etcd_error().is_some_and(|error| error.is_denial() || error == EtcdError::UserNotFound)
    }

    /// Returns whether the member has rejected this request, but may accept others.
    pub fn is_refusal(&self) -> bool {
        let Self::Rpc { status, .. } = self else { return false };
        matches!(status.code(), Code::InvalidArgument | Code::FailedPrecondition | Code::Unknown) && !self.is_denied()
    }

    pub fn etcd_error(&self) -> Option<EtcdError> {
        let Self::Rpc { status, .. } = self else { return None };
        EtcdError::of(status.message())
    }

    /// Returns true if connecting failed for a reason other than ECONNREFUSED. The member may then be healthy but
    /// partitioned from the operator.
    pub fn may_be_partitioned(&self) -> bool {
        matches!(self, Self::Connect { .. }) && !self.is_refused()
    }

    /// Returns true if nothing listens at the member's port.
    pub fn is_refused(&self) -> bool {
        let Self::Connect { source, .. } = self else { return false };
        let first: &(dyn std::error::Error + 'static) = source;
        let mut causes = std::iter::successors(Some(first), |cause| cause.source());
        causes.any(|cause| {
            cause.downcast_ref::<io::Error>().map(io::Error::kind) == Some(io::ErrorKind::ConnectionRefused)
        })
    }
}

/// Address of a member. The operator connects to the IP address, because the DNS name may not exist yet. The
/// certificate must be valid for `host`.
#[derive(Clone, Debug)]
pub struct MemberEndpoint {
    pub member: String,
    pub address: IpAddr,
    pub port: u16,
    pub host: String,
    /// Whether the client port uses TLS. `has_peer_tls` is the same for the peer port.
    pub is_tls: bool,
    pub has_peer_tls: bool,
}

/// A connection to one member.
#[derive(Clone, Debug)]
pub struct Client {
    member: String,
    connection: Connection,
    is_tls: bool,
}

impl Client {
    /// Connects to a member of this cluster, with TLS if `tls` is given.
    pub async fn connect(target: &MemberEndpoint, tls: Option<Arc<ClientConfig>>) -> Result<Self, Error> {
        let address = Address::parse(&format!("{}:{}", target.host, target.port), tls.is_some());
        Self::open(&target.member, address.map(|address| address.with_ip(target.address)), tls).await
    }

    /// Connects to a member at one of its advertised client URLs.
    pub async fn connect_to_url(member: &str, url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self, Error> {
        Self::open(member, Address::parse(url, false), tls).await
    }

    async fn open(
        member: &str,
        address: Result<Address, address::Error>,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<Self, Error> {
        let member = member.to_owned();
        let address = address.map_err(|source| Error::Address { member: member.clone(), source })?;
        let is_tls = address.is_tls();
        let dial = tls.map(|config| Dialer::new(Connector::fixed(config))).unwrap_or_default();
        match Connection::open(dial, address, RPC_TIMEOUT).await {
            Ok(connection) => Ok(Self { member, connection, is_tls }),
            Err(source) => Err(Error::Connect { member, source }),
        }
    }

    /// Returns whether the connection uses TLS, in which case the certificate's CN authenticates the operator.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    pub fn member(&self) -> &str {
        &self.member
    }

    pub async fn status(&self) -> Result<Response<StatusResponse>, Error> {
        self.with_timeout(RPC_TIMEOUT)
            .call_with_headers(StatusRequest {})
            .await
            .map_err(|status| self.rpc_error(status))
    }

    /// Returns the member list, read linearizably.
    pub async fn members(&self) -> Result<MemberListResponse, Error> {
        self.call(RPC_TIMEOUT, MemberListRequest { linearizable: true }).await
    }

    pub async fn add_learner(&self, peer_url: &str) -> Result<(), Error> {
        let request = MemberAddRequest { peer_ur_ls: vec![peer_url.to_owned()], is_learner: true };
        self.propose(request).await
    }

    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        self.propose(MemberPromoteRequest { id }).await
    }

    pub async fn update(&self, id: u64, peer_url: &str) -> Result<(), Error> {
        self.propose(MemberUpdateRequest { id, peer_ur_ls: vec![peer_url.to_owned()] }).await
    }

    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        self.propose(MemberRemoveRequest { id }).await
    }

    /// Returns HashKV at `revision`. The hash depends on the compact revision, so this first compacts to `compacted` if
    /// necessary.
    pub async fn hash_kv(&self, revision: i64, compacted: i64, read_time: Duration) -> Result<i64, Error> {
        let timeout = MAINTENANCE_TIMEOUT + read_time;
        let hash_at = |revision| self.call(timeout, HashKvRequest { revision });
        let response = hash_at(revision).await?;
        if response.compact_revision >= compacted {
            return Ok(response.hash.into());
        }
        self.call(timeout, CompactionRequest { revision: compacted, physical: true }).await?;
        // For the revision of the last compaction, the member would return the hash from before the compaction. 0 makes
        // it compute the hash of the current revision.
        Ok(hash_at(if compacted == revision { 0 } else { revision }).await?.hash.into())
    }

    /// Compacts history before `revision`, and waits for the physical compaction. Succeeds if someone else has done it.
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        match self.call(MAINTENANCE_TIMEOUT, CompactionRequest { revision, physical: true }).await {
            Err(error) if error.etcd_error() == Some(EtcdError::Compacted) => Ok(()),
            response => response.map(drop),
        }
    }

    /// Returns the size of all keys, or `None` if the member runs etcd, which lacks that service.
    pub async fn usage(&self) -> Result<Option<UsageResponse>, Error> {
        self.call_if_implemented(USAGE_TIMEOUT, UsageRequest { depth: 1, limit: 1, ..UsageRequest::default() }).await
    }

    /// Defragments this member, which may block its other requests meanwhile.
    pub async fn defragment(&self) -> Result<(), Error> {
        self.call(MAINTENANCE_TIMEOUT, DefragmentRequest {}).await.map(drop)
    }

    /// Disarms the NOSPACE alarm of member `id`.
    pub async fn disarm_nospace(&self, id: u64) -> Result<(), Error> {
        let (action, alarm) = (AlarmAction::Deactivate.into(), AlarmType::Nospace.into());
        self.propose(AlarmRequest { action, member_id: id, alarm }).await
    }

    /// Transfers leadership. Only the leader accepts this request.
    pub async fn move_leader(&self, to: u64) -> Result<(), Error> {
        self.propose(MoveLeaderRequest { target_id: to }).await
    }

    /// Returns the member's view of a takeover, or `None` if it runs etcd, which lacks that service.
    pub async fn takeover_status(&self) -> Result<Option<takeover::StatusResponse>, Error> {
        self.call_if_implemented(RPC_TIMEOUT, takeover::StatusRequest {}).await
    }

    pub async fn finalize_takeover(&self, read_time: Duration) -> Result<(), Error> {
        self.call(MAINTENANCE_TIMEOUT + read_time, FinalizeRequest {}).await.map(drop)
    }

    /// Returns the quotas, user limits and leader priorities, or `None` if the member lacks that service.
    pub async fn policy(&self) -> Result<Option<policy::GetResponse>, Error> {
        self.call_if_implemented(RPC_TIMEOUT, policy::GetRequest {}).await
    }

    /// Applies all changes or none.
    pub async fn update_policy(&self, changes: Vec<Change>) -> Result<(), Error> {
        let changes = changes.into_iter().map(|change| policy::Change { change: Some(change) }).collect();
        self.propose(policy::UpdateRequest { changes }).await
    }

    async fn call_if_implemented<C: Call>(&self, timeout: Duration, request: C) -> Result<Option<C::Response>, Error> {
        match self.call(timeout, request).await {
            Err(Error::Rpc { status, .. }) if status.code() == Code::Unimplemented => Ok(None),
            response => response.map(Some),
        }
    }

    async fn propose(&self, request: impl Call) -> Result<(), Error> {
        self.call(PROPOSAL_TIMEOUT, request).await.map(drop)
    }

    /// Never retries: the next reconcile observes the outcome.
    async fn call<C: Call>(&self, timeout: Duration, request: C) -> Result<C::Response, Error> {
        self.with_timeout(timeout).call(request).await.map_err(|status| self.rpc_error(status))
    }

    fn with_timeout(&self, timeout: Duration) -> Connection {
        Connection { timeout: Some(timeout), ..self.connection.clone() }
    }

    fn rpc_error(&self, status: Status) -> Error {
        Error::Rpc { member: self.member.clone(), status: Box::new(status) }
    }
}
