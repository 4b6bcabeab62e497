//! The Takeover and Inspection services, which report and finalize the takeover of a running etcd cluster.

use quorate_proto::takeover::inspection_server::Inspection;
use quorate_proto::takeover::inventory_response::{Lease, Role, User};
use quorate_proto::takeover::takeover_server::Takeover;
use quorate_proto::takeover::{
    ClientUrls, FinalizeRequest, FinalizeResponse, InventoryRequest, InventoryResponse, ReportRequest, ReportResponse,
    StatusRequest, StatusResponse,
};
use quorate_store::Store;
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

#[tonic::async_trait]
impl Inspection for Service {
    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<ReportResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        let caller = self.member.identify(&credentials).await?;
        let (raft, auth) = (self.member.raft(), self.member.store().auth());
        caller.check_authenticated(&auth).map_err(status::auth)?;
        let members = super::members(&self.member).into_iter();
        let mut warnings = raft.engine().takeover_warnings();
        warnings.extend(raft.refuses_growth().then(|| "no quorum has free disk space, so free some".to_owned()));
        Ok(Response::new(ReportResponse {
            member_id: raft.identity().member_id,
            warnings,
            tolerated: self.member.hook().tolerated.list(caller.check_admin(&auth).is_ok()),
            client_urls: members.map(|member| ClientUrls { member_id: member.id, urls: member.client_ur_ls }).collect(),
        }))
    }

    async fn inventory(&self, request: Request<InventoryRequest>) -> Result<Response<InventoryResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        let permit = self.member.authorize(&credentials, Caller::check_admin).await?;
        let inventory = self.member.read_store(read_inventory).await?;
        self.member.confirm_or_authorize(permit, &credentials, Caller::check_admin).await?;
        Ok(Response::new(inventory))
    }
}

fn read_inventory(store: &Store) -> InventoryResponse {
    let auth = store.auth();
    let user = |name: &String| Some(User { name: name.clone(), roles: auth.user(name)?.roles.clone() });
    let role = |name: &String| Some(Role { name: name.clone(), permissions: auth.role(name)?.key_permission.clone() });
    InventoryResponse {
        auth_enabled: auth.enabled(),
        auth_revision: auth.revision(),
        users: auth.users().filter_map(user).collect(),
        roles: auth.roles().filter_map(role).collect(),
        leases: store.lease_ttls().iter().map(|lease| Lease { id: lease.id, granted_ttl_s: lease.ttl }).collect(),
    }
}
