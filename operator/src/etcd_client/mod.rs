//! The operator's etcd client. The Auth RPCs are in [`auth`].

mod auth;
pub mod client_tls;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_format::etcd_error::EtcdError;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, HashKvRequest, MemberAddRequest, MemberListRequest,
    MemberListResponse, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest,
    StatusRequest, StatusResponse,
};
use quorate_proto::policy;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::policy_client::PolicyClient;
use quorate_proto::takeover::takeover_client::TakeoverClient;
use quorate_proto::takeover::{self, FinalizeRequest};
use quorate_tls::client::Connector;
use quorate_tls::net::address::{self, Address};
use quorate_tls::net::dial::Dialer;
use quorate_tls::net::grpc;
use rustls::ClientConfig;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Timeout for connecting and for reads.
const RPC_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for RPCs that go through Raft. It exceeds etcd's own request timeout, which is 7 s with the default election
/// timeout.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for RPCs that scan or rewrite the whole database. The member continues the work after it expires.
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

    pub fn etcd_error(&self) -> Option<EtcdError> {
        let Self::Rpc { status, .. } = self else { return None };
        EtcdError::of(status.message())
    }

    /// Returns true if connecting failed for a reason other than ECONNREFUSED. The member may then be healthy but
    /// partitioned from the operator.
    pub fn may_be_partitioned(&self) -> bool {
        let Self::Connect { source, .. } = self else { return false };
        let first: &(dyn std::error::Error + 'static) = source;
        let mut causes = std::iter::successors(Some(first), |cause| cause.source());
        !causes.any(|cause| {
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

/// An auth token from the Authenticate RPC.
pub type Token = AsciiMetadataValue;

/// A connection to one member.
#[derive(Clone, Debug)]
pub struct Client {
    member: String,
    channel: Channel,
    is_tls: bool,
    token: Option<Token>,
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
        let address = match address {
            Ok(address) => address,
            Err(source) => return Err(Error::Address { member, source }),
        };
        let is_tls = address.is_tls();
        let dial = tls.map(|config| Dialer::new(Connector::fixed(config))).unwrap_or_default();
        let endpoint = grpc::endpoint(&address).connect_timeout(RPC_TIMEOUT);
        match endpoint.connect_with_connector(dial.connector(address)).await {
            Ok(channel) => Ok(Self { member, channel, is_tls, token: None }),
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

    fn rpc_error(&self, status: Status) -> Error {
        Error::Rpc { member: self.member.clone(), status: Box::new(status) }
    }

    pub async fn status(&self) -> Result<StatusResponse, Error> {
        let call = MaintenanceClient::new(self.channel.clone())
            .status(self.request(RPC_TIMEOUT, StatusRequest::default()))
            .await;
        call.map(tonic::Response::into_inner).map_err(|status| self.rpc_error(status))
    }

    /// Returns the member list, read linearizably.
    pub async fn members(&self) -> Result<MemberListResponse, Error> {
        let request = self.request(RPC_TIMEOUT, MemberListRequest { linearizable: true });
        let call = ClusterClient::new(self.channel.clone()).member_list(request).await;
        call.map(tonic::Response::into_inner).map_err(|status| self.rpc_error(status))
    }

    pub async fn add_learner(&self, peer_url: &str) -> Result<(), Error> {
        let request = MemberAddRequest { peer_ur_ls: vec![peer_url.to_owned()], is_learner: true };
        let call = ClusterClient::new(self.channel.clone()).member_add(self.request(PROPOSAL_TIMEOUT, request)).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        let request = self.request(PROPOSAL_TIMEOUT, MemberPromoteRequest { id });
        let call = ClusterClient::new(self.channel.clone()).member_promote(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    pub async fn update(&self, id: u64, peer_url: &str) -> Result<(), Error> {
        let request = self.request(PROPOSAL_TIMEOUT, MemberUpdateRequest { id, peer_ur_ls: vec![peer_url.to_owned()] });
        let call = ClusterClient::new(self.channel.clone()).member_update(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        let request = self.request(PROPOSAL_TIMEOUT, MemberRemoveRequest { id });
        let call = ClusterClient::new(self.channel.clone()).member_remove(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    /// Returns HashKV at `revision`. The hash depends on the compact revision, so this first compacts to `compacted` if
    /// necessary.
    pub async fn hash_kv(&self, revision: i64, compacted: i64) -> Result<i64, Error> {
        let hash_at = async |revision| {
            let request = self.request(MAINTENANCE_TIMEOUT, HashKvRequest { revision });
            let call = MaintenanceClient::new(self.channel.clone()).hash_kv(request).await;
            call.map(tonic::Response::into_inner).map_err(|status| self.rpc_error(status))
        };
        let response = hash_at(revision).await?;
        if response.compact_revision >= compacted {
            return Ok(response.hash.into());
        }
        self.compact(compacted).await?;
        // For the revision of the last compaction, the member would return the hash from before the compaction. 0 makes
        // it compute the hash of the current revision.
        Ok(hash_at(if compacted == revision { 0 } else { revision }).await?.hash.into())
    }

    /// Compacts history before `revision`, and waits for the physical compaction.
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        let request = self.request(MAINTENANCE_TIMEOUT, CompactionRequest { revision, physical: true });
        let call = KvClient::new(self.channel.clone()).compact(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    /// Defragments this member, which may block its other requests meanwhile.
    pub async fn defragment(&self) -> Result<(), Error> {
        let request = self.request(MAINTENANCE_TIMEOUT, DefragmentRequest {});
        let call = MaintenanceClient::new(self.channel.clone()).defragment(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    /// Disarms the NOSPACE alarm of member `id`.
    pub async fn disarm_nospace(&self, id: u64) -> Result<(), Error> {
        let (action, alarm) = (AlarmAction::Deactivate.into(), AlarmType::Nospace.into());
        let request = self.request(PROPOSAL_TIMEOUT, AlarmRequest { action, member_id: id, alarm });
        let call = MaintenanceClient::new(self.channel.clone()).alarm(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    /// Transfers leadership. Only the leader accepts this request.
    pub async fn move_leader(&self, to: u64) -> Result<(), Error> {
        let request = self.request(PROPOSAL_TIMEOUT, MoveLeaderRequest { target_id: to });
        let call = MaintenanceClient::new(self.channel.clone()).move_leader(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    /// Returns the member's view of a takeover, or `None` if it runs etcd, which lacks that service.
    pub async fn takeover_status(&self) -> Result<Option<takeover::StatusResponse>, Error> {
        let request = self.request(RPC_TIMEOUT, takeover::StatusRequest {});
        match TakeoverClient::new(self.channel.clone()).status(request).await {
            Ok(response) => Ok(Some(response.into_inner())),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(self.rpc_error(status)),
        }
    }

    pub async fn finalize_takeover(&self) -> Result<(), Error> {
        let request = self.request(MAINTENANCE_TIMEOUT, FinalizeRequest {});
        let call = TakeoverClient::new(self.channel.clone()).finalize(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    /// Returns the quotas, user limits and leader priorities, or `None` if the member lacks that service.
    pub async fn policy(&self) -> Result<Option<policy::GetResponse>, Error> {
        let request = self.request(RPC_TIMEOUT, policy::GetRequest {});
        match PolicyClient::new(self.channel.clone()).get(request).await {
            Ok(response) => Ok(Some(response.into_inner())),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(self.rpc_error(status)),
        }
    }

    /// Applies all changes or none.
    pub async fn update_policy(&self, changes: Vec<Change>) -> Result<(), Error> {
        let changes = changes.into_iter().map(|change| policy::Change { change: Some(change) }).collect();
        let request = self.request(PROPOSAL_TIMEOUT, policy::UpdateRequest { changes });
        let call = PolicyClient::new(self.channel.clone()).update(request).await;
        call.map(drop).map_err(|status| self.rpc_error(status))
    }

    fn request<T>(&self, timeout: Duration, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(timeout);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}
