//! Proposes a policy update, if all members can apply it.

use futures::future::join_all;
use quorate_consensus::Error;
use quorate_proto::takeover::Server;
use quorate_store::auth::Caller;
use quorate_store::policy::{Format, Update};
use tonic::Status;

use crate::client::member::Member;
use crate::status;

pub async fn propose(member: &Member, caller: Caller, update: Update, term: Option<u64>) -> Result<(), Status> {
    let policy = member.store().policy();
    // Even an entry without effect would stop a member that is too old.
    if policy.updated(&update.changes, &update.edits) == *policy {
        return Ok(());
    }
    // No such member can run while there are rules of this format, so later changes only need a quorum.
    if policy.format() < update.format() {
        let obstacles = obstacles(member, update.format()).await.join("; ");
        if !obstacles.is_empty() {
            let what = if update.format() == Format::V1 { "quotas, limits or leader priorities" } else { "this rule" };
            return Err(Status::failed_precondition(format!("etcdserver: can't set {what}: {obstacles}")));
        }
    }
    member.raft().update_policy(caller, update, term).await.map_err(retryable)
}

/// Clients don't retry after `NotLeader`.
pub fn retryable(error: Error) -> Status {
    status::raft(if matches!(error, Error::NotLeader) { Error::LeaderFailed } else { error })
}

/// Returns the ID of each other member, and its latest format if it responds.
pub async fn formats(member: &Member) -> Vec<(u64, Option<Format>)> {
    let raft = member.raft();
    let mut others: Vec<u64> = raft.status().members.iter().map(|member| member.id).collect();
    others.retain(|id| *id != raft.identity().member_id);
    join_all(others.into_iter().map(|id| async move { (id, raft.policy_format(id).await) })).await
}

/// Returns the reasons why the cluster can't get its first rule of a format, each with its fix.
async fn obstacles(member: &Member, needed: Format) -> Vec<String> {
    let (raft, attributes) = (member.raft(), member.store().member_attributes());
    let describe = |id: u64, problem: &str| match attributes.iter().find(|(member_id, _)| *member_id == id) {
        Some((_, attributes)) => format!("member {} ({id:x}) {problem}", attributes.name),
        None => format!("member {id:x} {problem}"),
    };
    if !raft.capabilities().policy {
        let members = raft.engine().takeover_status(raft).members;
        let etcd = members.iter().filter(|member| member.server() == Server::Etcd);
        let etcd = etcd.map(|member| describe(member.id, "runs etcd, so switch it to Quorate"));
        return etcd.chain(["the takeover isn't finalized, so run `etcdctl takeover finalize`".to_owned()]).collect();
    }
    let obstacles = formats(member).await.into_iter().filter_map(|(id, format)| match format {
        Some(format) if format >= needed => None,
        Some(_) => Some(describe(id, "runs a release that is too old, so upgrade it")),
        None => Some(describe(id, "is unreachable and may be too old, so start or remove it")),
    });
    obstacles.collect()
}
