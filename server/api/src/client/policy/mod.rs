//! The Policy service, which lists and changes prefix quotas, user limits and leader priorities.
//!
//! [`tenants`] serves the same quotas and limits with all their maxima. [`update`] proposes for both. [`exemption`]
//! lets some writes past the quotas. [`label`] names rules in the metrics.

pub(super) mod exemption;
pub(super) mod label;
mod tenants;
mod update;

use bytes::Bytes;
use quorate_format::prefix_end;
use quorate_policy::{DEFAULT_USER, Kind, v1};
use quorate_proto::policy::change::Change;
use quorate_proto::policy::policy_server::Policy;
use quorate_proto::policy::{self as pb, GetRequest, GetResponse, UpdateRequest, UpdateResponse};
use quorate_store::Store;
use quorate_store::auth::{AuthStore, Caller};
use quorate_store::policy::Update;
pub use tenants::PeerService;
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

    async fn check_admin(&self, credentials: &Credentials) -> Result<Caller, Status> {
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        let caller = self.member.identify(credentials).await?;
        caller.check_admin(&self.member.store().auth()).map_err(status::auth)?;
        Ok(caller)
    }
}

#[tonic::async_trait]
impl Policy for Service {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        let mut quotas = self.member.read_store(Store::quotas).await?;
        let policy = self.member.store().policy();
        let limits = policy.rules(Kind::Limit).iter().filter(|(user, _)| *user != DEFAULT_USER);
        let mut user_limits: Vec<_> = limits.map(|(user, maxima)| v1::limit(user, *maxima)).collect();
        let permit = self.member.authorize(&credentials, |caller, auth| {
            if caller.check_admin(auth).is_err() {
                quotas
                    .retain(|status| status.quota.as_ref().is_some_and(|quota| may_read(caller, auth, &quota.prefix)));
                user_limits.retain(|limit| limit.user == caller.name);
            }
            caller.check_authenticated(auth)
        });
        permit.await?.confirm(&self.member)?;
        let leader_priorities = policy.leader_priorities().cloned().collect();
        Ok(Response::new(GetResponse { quotas, user_limits, leader_priorities }))
    }

    async fn update(&self, request: Request<UpdateRequest>) -> Result<Response<UpdateResponse>, Status> {
        let (credentials, UpdateRequest { mut changes }) = Credentials::split(request);
        // This service doesn't show the default limit, whose user is empty.
        changes.retain(|change| !matches!(&change.change, Some(Change::RemoveUserLimit(user)) if user.is_empty()));
        changes.iter().try_for_each(validate)?;
        let caller = self.check_admin(&credentials).await?;
        update::propose(&self.member, caller, Update { changes, ..Update::default() }).await?;
        Ok(Response::new(UpdateResponse {}))
    }
}

fn may_read(caller: &Caller, auth: &AuthStore, prefix: &Bytes) -> bool {
    // Keys can't be empty, so the permission for all keys starts at a zero byte.
    let start = if prefix.is_empty() { Bytes::from_static(b"\0") } else { prefix.clone() };
    caller.check_read(auth, &start, &prefix_end(prefix)).is_ok()
}

fn validate(change: &pb::Change) -> Result<(), Status> {
    let problem = match &change.change {
        None => "a policy change is empty, or needs a newer release of Quorate",
        Some(Change::SetUserLimit(rule)) if rule.user.is_empty() => "a limit needs the name of a user",
        Some(Change::SetLeaderPriority(rule)) if rule.member_name.is_empty() => {
            "a leader priority needs the name of a member"
        }
        Some(_) => return Ok(()),
    };
    Err(Status::invalid_argument(format!("etcdserver: {problem}")))
}
