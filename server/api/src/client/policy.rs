//! The Policy service, which lists and changes prefix quotas, user limits and leader priorities.

use bytes::Bytes;
use futures::future::join_all;
use quorate_format::prefix_end;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::policy_server::Policy;
use quorate_proto::policy::{self as pb, GetRequest, GetResponse, UpdateRequest, UpdateResponse};
use quorate_proto::takeover::Server;
use quorate_store::Store;
use quorate_store::auth::{AuthStore, Caller};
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

    /// Returns the reasons why the cluster can't get its first rule, each with its fix.
    async fn obstacles(&self) -> Vec<String> {
        let (raft, attributes) = (self.member.raft(), self.member.store().member_attributes());
        let describe = |id: u64, problem: &str| match attributes.iter().find(|(member_id, _)| *member_id == id) {
            Some((_, attributes)) => format!("member {} ({id:x}) {problem}", attributes.name),
            None => format!("member {id:x} {problem}"),
        };
        if !raft.capabilities().policy {
            let members = raft.engine().takeover_status(raft).members;
            let etcd = members.iter().filter(|member| member.server() == Server::Etcd);
            let etcd = etcd.map(|member| describe(member.id, "runs etcd, so switch it to Quorate"));
            return etcd
                .chain(["the takeover isn't finalized, so run `etcdctl takeover finalize`".to_owned()])
                .collect();
        }
        let mut others: Vec<u64> = raft.status().members.iter().map(|member| member.id).collect();
        others.retain(|id| *id != raft.identity().member_id);
        let support = join_all(others.iter().copied().map(|id| raft.supports_policy(id))).await;
        let obstacles = others.into_iter().zip(support).filter_map(|(id, support)| match support {
            Some(true) => None,
            Some(false) => Some(describe(id, "runs a release that is too old, so upgrade it")),
            None => Some(describe(id, "is unreachable and may be too old, so start or remove it")),
        });
        obstacles.collect()
    }
}

#[tonic::async_trait]
impl Policy for Service {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        let mut quotas = self.member.read_store(Store::quotas).await?;
        let policy = self.member.store().policy();
        let mut user_limits: Vec<pb::UserLimit> = policy.user_limits().cloned().collect();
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
        let (credentials, UpdateRequest { changes }) = Credentials::split(request);
        changes.iter().try_for_each(validate)?;
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        let caller = self.member.identify(&credentials).await?;
        caller.check_admin(&self.member.store().auth()).map_err(status::auth)?;
        let policy = self.member.store().policy();
        // Even an entry without effect would stop a member that is too old.
        if policy.updated(changes.clone()) == *policy {
            return Ok(Response::new(UpdateResponse {}));
        }
        // No such member can run while there are rules, so later changes only need a quorum.
        if policy.is_empty() {
            let obstacles = self.obstacles().await.join("; ");
            if !obstacles.is_empty() {
                let message = format!("etcdserver: can't set quotas, limits or leader priorities: {obstacles}");
                return Err(Status::failed_precondition(message));
            }
        }
        self.member.raft().update_policy(caller, changes).await.map_err(status::raft)?;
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
