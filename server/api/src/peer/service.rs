//! The peer gRPC service. Checks the caller's identity, then delegates each RPC to Raft or to its module.

use std::path::PathBuf;

use futures::StreamExt;
use futures::stream::BoxStream;
use quorate_consensus::{Handle, PeerError, PeerHandler};
use quorate_jobs::Lessor;
use quorate_proto::peer;
use quorate_proto::peer::member_change::Change;
use quorate_proto::peer::peer_server::Peer;
use quorate_proto::peer::presence_server::Presence;
use quorate_store::Store;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::{append, forward, hash, identity, lease, snapshot};
use crate::listener::Remote;

pub struct Service {
    pub raft: Handle,
    pub store: Store,
    pub lessor: Lessor,
    /// Directory for received snapshots. It must be on the same file system as the store.
    pub snapshot_dir: PathBuf,
}

impl Service {
    /// Checks that a call comes from a current member of this cluster and is meant for this member. Returns the
    /// caller's id.
    pub(super) fn admit(&self, headers: &MetadataMap) -> Result<u64, Status> {
        // Check whether the caller was removed before checking the destination member ID, as etcd does. A removed
        // member's view of the cluster is stale, so it could otherwise get an ID mismatch instead of the removal error.
        if let Some(from) = identity::caller(headers.as_ref(), self.raft.identity()) {
            PeerHandler(&self.raft).check_member(from).map_err(forward::status)?;
        }
        identity::check(headers, self.raft.identity())
    }

    /// Like [`Service::admit`], and checks that neither the candidate nor this member has lost persistent Raft state.
    fn admit_candidate(&self, request: &Request<peer::VoteRequest>) -> Result<(), Status> {
        let from = self.admit(request.metadata())?;
        append::check_acknowledged(&self.raft, request.metadata())?;
        let term = request.get_ref().vote.map_or(u64::MAX, |vote| vote.term);
        PeerHandler(&self.raft).check_term(from, term).map_err(forward::status)
    }
}

#[tonic::async_trait]
impl Presence for Service {
    async fn probe(&self, request: Request<peer::ProbeRequest>) -> Result<Response<peer::ProbeResponse>, Status> {
        let from = self.admit(request.metadata())?;
        let source = request.extensions().get::<Remote>().and_then(|remote| remote.address);
        Ok(PeerHandler(&self.raft).probe(from, source.map(|source| source.ip()), request.metadata()))
    }
}

#[tonic::async_trait]
impl Peer for Service {
    type InstallSnapshotStream = snapshot::Responses;
    type FetchSnapshotStream = BoxStream<'static, Result<peer::SnapshotChunk, Status>>;
    type AppendStream = append::Responses;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.admit(request.metadata())?;
        append::check_acknowledged(&self.raft, request.metadata())?;
        Ok(Response::new(append::stream(&self.raft, request.into_inner())))
    }

    async fn append_once(
        &self,
        request: Request<peer::AppendRequest>,
    ) -> Result<Response<peer::AppendResponse>, Status> {
        self.admit(request.metadata())?;
        PeerHandler(&self.raft).append_once(request.into_inner()).await.map(Response::new).map_err(forward::status)
    }

    async fn vote(&self, request: Request<peer::VoteRequest>) -> Result<Response<peer::VoteResponse>, Status> {
        self.admit_candidate(&request)?;
        PeerHandler(&self.raft).vote(request.into_inner()).await.map(Response::new).map_err(forward::status)
    }

    async fn pre_vote(&self, request: Request<peer::VoteRequest>) -> Result<Response<peer::VoteResponse>, Status> {
        self.admit_candidate(&request)?;
        PeerHandler(&self.raft).pre_vote(request.into_inner()).await.map(Response::new).map_err(forward::status)
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderResponse>, Status> {
        self.admit(request.metadata())?;
        PeerHandler(&self.raft).transfer_leader(request.into_inner()).await.map_err(forward::status)?;
        Ok(Response::new(peer::TransferLeaderResponse {}))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> Result<Response<snapshot::Responses>, Status> {
        let from = self.admit(request.metadata())?;
        snapshot::install(self.raft.clone(), from, &self.snapshot_dir, request.into_inner()).await.map(Response::new)
    }

    async fn fetch_snapshot(
        &self,
        request: Request<Streaming<peer::FetchRequest>>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let from = self.admit(request.metadata())?;
        // Other RPCs accept a caller that this member doesn't know yet, but this one returns all data.
        if self.raft.status().members.iter().all(|member| member.id != from) {
            return Err(forward::status(PeerError::Unknown));
        }
        let chunks = PeerHandler(&self.raft).fetch_snapshot(request.into_inner(), &self.snapshot_dir).await;
        Ok(Response::new(chunks.map_err(forward::status)?.map(Ok).boxed()))
    }

    async fn hash_kv(&self, request: Request<peer::HashKvRequest>) -> Result<Response<peer::HashKvResponse>, Status> {
        self.admit(request.metadata())?;
        let is_paced = request.metadata().contains_key(quorate_consensus::PACED_HEADER);
        hash::hash_kv(&self.raft, &self.store, request.into_inner(), is_paced).await.map(Response::new)
    }

    async fn propose(&self, request: Request<peer::ProposeRequest>) -> Result<Response<peer::ProposeResponse>, Status> {
        self.admit(request.metadata())?;
        PeerHandler(&self.raft).propose(request.into_inner()).await.map(Response::new).map_err(forward::status)
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexResponse>, Status> {
        self.admit(request.metadata())?;
        PeerHandler(&self.raft).read_index(None).await.map(Response::new).map_err(forward::status)
    }

    async fn change_member(
        &self,
        request: Request<peer::MemberChange>,
    ) -> Result<Response<peer::MemberChanged>, Status> {
        let from = identity::check(request.metadata(), self.raft.identity())?;
        // A member that has lost data asks to be replaced under a new ID, and retries if the response is lost. The
        // first attempt may already have removed its old ID, so this request needn't come from a current member.
        if !matches!(&request.get_ref().change, Some(Change::Replace(replacement)) if replacement.former_id == from) {
            self.admit(request.metadata())?;
        }
        forward::change_member(&self.raft, request).await.map(Response::new)
    }

    async fn lease_keep_alive(
        &self,
        request: Request<peer::LeaseKeepAliveRequest>,
    ) -> Result<Response<peer::LeaseKeepAliveResponse>, Status> {
        self.admit(request.metadata())?;
        lease::keep_alive(&self.lessor, request.into_inner()).await.map(Response::new)
    }

    async fn lease_time_to_live(
        &self,
        request: Request<peer::LeaseTimeToLiveRequest>,
    ) -> Result<Response<peer::LeaseTimeToLiveResponse>, Status> {
        self.admit(request.metadata())?;
        lease::time_to_live(&self.lessor, request.into_inner()).await.map(Response::new)
    }
}
