//! The Insight service, which shows what fills a cluster and who uses it.
//!
//! Each member knows only its own clients. So [`Service`] checks the caller's permissions, calls the [`PeerService`] of
//! all other members, and merges their responses with its own.

mod audit;
mod holders;
pub(super) mod peers;
mod top;
mod usage;

use quorate_proto::insight as pb;
use quorate_proto::insight::insight_server::Insight;
use tonic::{Request, Response, Status};

use super::auth::Credentials;
use super::member::Member;

/// The service on the client port.
pub struct Service {
    member: Member,
}

impl Service {
    pub fn new(member: Member) -> Self {
        Self { member }
    }
}

#[tonic::async_trait]
impl Insight for Service {
    async fn usage(&self, request: Request<pb::UsageRequest>) -> Result<Response<pb::UsageResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        usage::usage(&self.member, &credentials, request).await.map(Response::new)
    }

    async fn top(&self, request: Request<pb::TopRequest>) -> Result<Response<pb::TopResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        top::cluster(&self.member, &credentials, request).await.map(Response::new)
    }

    async fn audit(&self, request: Request<pb::AuditRequest>) -> Result<Response<pb::AuditResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        audit::cluster(&self.member, &credentials, request).await.map(Response::new)
    }

    async fn lease_holders(
        &self,
        request: Request<pb::LeaseHoldersRequest>,
    ) -> Result<Response<pb::LeaseHoldersResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        holders::cluster(&self.member, &credentials, request).await.map(Response::new)
    }
}

/// The service on the peer port. It responds for this member alone, and leaves permissions to the calling member.
pub struct PeerService {
    member: Member,
}

impl PeerService {
    pub fn new(member: Member) -> Self {
        Self { member }
    }
}

#[tonic::async_trait]
impl Insight for PeerService {
    async fn usage(&self, _: Request<pb::UsageRequest>) -> Result<Response<pb::UsageResponse>, Status> {
        Err(Status::unimplemented("Usage is served only on the client port"))
    }

    async fn top(&self, request: Request<pb::TopRequest>) -> Result<Response<pb::TopResponse>, Status> {
        top::local(&self.member, request.into_inner()).await.map(Response::new)
    }

    async fn audit(&self, request: Request<pb::AuditRequest>) -> Result<Response<pb::AuditResponse>, Status> {
        audit::local(&self.member, request.into_inner()).await.map(Response::new)
    }

    async fn lease_holders(
        &self,
        request: Request<pb::LeaseHoldersRequest>,
    ) -> Result<Response<pb::LeaseHoldersResponse>, Status> {
        let holders = self.member.hook().holders.get(&request.get_ref().ids);
        Ok(Response::new(pb::LeaseHoldersResponse { holders, missing: Vec::new() }))
    }
}
