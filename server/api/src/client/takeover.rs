//! The Takeover service, which reports and finalizes the takeover of a running etcd cluster.

use quorate_proto::takeover::takeover_server::Takeover;
use quorate_proto::takeover::{FinalizeRequest, FinalizeResponse, StatusRequest, StatusResponse};
use quorate_store::auth::Caller;
use tonic::{Request, Response, Status};

use super::auth::Credentials;
use super::member::Member;
use crate::status;

pub struct Service {
    member: Member,
}

impl Service {
    pub fn new(member: Member) -> Self {
        Self { member }
    }
}

#[tonic::async_trait]
impl Takeover for Service {
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.authorize(&credentials, Caller::check_authenticated).await?.confirm(&self.member)?;
        let raft = self.member.raft();
        Ok(Response::new(raft.engine().takeover_status(raft)))
    }

    async fn finalize(&self, request: Request<FinalizeRequest>) -> Result<Response<FinalizeResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.authorize(&credentials, Caller::check_admin).await?.confirm(&self.member)?;
        let raft = self.member.raft();
        let obstacles = raft.engine().finalize_obstacles(raft).await.map_err(status::raft)?.join("; ");
        if !obstacles.is_empty() {
            return Err(Status::failed_precondition(format!("etcdserver: can't finalize the takeover: {obstacles}")));
        }
        raft.engine().finalize(raft).await.map_err(status::raft)?;
        Ok(Response::new(FinalizeResponse {}))
    }
}
