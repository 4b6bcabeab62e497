//! The Cluster service: lists and changes the members.

pub(crate) mod members;
pub mod v2_members;

use quorate_consensus::Change;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::cluster_server::Cluster;
use quorate_store::apply::Rules;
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

    /// Returns the message of a request if the caller is an administrator.
    async fn require_admin<T>(&self, request: Request<T>) -> Result<T, Status> {
        let (credentials, message) = Credentials::split(request);
        self.member.authorize(&credentials, Caller::check_admin).await?.confirm(&self.member)?;
        Ok(message)
    }
}

#[tonic::async_trait]
impl Cluster for Service {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        if request.linearizable {
            self.member.raft().read_barrier().await.map_err(status::raft)?;
        }
        self.member
            .authorize_or_tolerate(&credentials, "MemberList", Rules::authorizes_all_rpcs, Caller::check_authenticated)
            .await?;
        // As in etcd, headers of this service have no revision.
        let header = Some(self.member.header(0));
        Ok(Response::new(pb::MemberListResponse { header, members: members::list(&self.member) }))
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let request = self.require_admin(request).await?;
        let (member, members) = members::add(&self.member, &request.peer_ur_ls, request.is_learner).await?;
        let header = Some(self.member.header(0));
        Ok(Response::new(pb::MemberAddResponse { header, member: Some(member), members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let request = self.require_admin(request).await?;
        let members = members::change(&self.member, Change::Remove(request.id)).await?;
        let header = Some(self.member.header(0));
        Ok(Response::new(pb::MemberRemoveResponse { header, members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let request = self.require_admin(request).await?;
        let members = members::update(&self.member, request.id, &request.peer_ur_ls).await?;
        let header = Some(self.member.header(0));
        Ok(Response::new(pb::MemberUpdateResponse { header, members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let token = Credentials::from_parts(request.metadata(), request.extensions()).token;
        let request = self.require_admin(request).await?;
        let members = members::change_with_token(&self.member, Change::Promote(request.id), token).await?;
        let header = Some(self.member.header(0));
        Ok(Response::new(pb::MemberPromoteResponse { header, members }))
    }
}
