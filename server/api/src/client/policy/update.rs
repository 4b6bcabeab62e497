//! Proposes a policy update, unless the cluster is mixed.

use quorate_consensus::Error;
use quorate_proto::takeover::Server;
use quorate_store::auth::Caller;
use quorate_store::policy::Update;
use tonic::Status;

use crate::client::member::Member;
use crate::status;

pub async fn propose(member: &Member, caller: Caller, update: Update) -> Result<(), Status> {
    let policy = member.store().policy();
    // The operator repeats its updates, and even a mixed cluster can grant one that changes nothing.
    if policy.updated(&update.changes, &update.edits) == *policy {
        return Ok(());
    }
    if !member.raft().capabilities().policy {
        return Err(refusal_in_mixed_cluster(member));
    }
    match member.raft().update_policy(caller, update).await {
        // Clients don't retry after `NotLeader`.
        Err(Error::NotLeader) => Err(status::raft(Error::LeaderFailed)),
        result => result.map_err(status::raft),
    }
}

/// Names what keeps the cluster from becoming native, each with its fix.
fn refusal_in_mixed_cluster(member: &Member) -> Status {
    let (raft, attributes) = (member.raft(), member.store().member_attributes());
    let describe = |id: u64| match attributes.iter().find(|(member_id, _)| *member_id == id) {
        Some((_, attributes)) => format!("{} ({id:x})", attributes.name),
        None => format!("{id:x}"),
    };
    let members = raft.engine().takeover_status(raft).members;
    let etcd = members.iter().filter(|member| member.server() == Server::Etcd);
    let switches: String =
        etcd.map(|member| format!("member {} runs etcd, so switch it to Quorate; ", describe(member.id))).collect();
    Status::failed_precondition(format!(
        "etcdserver: can't set quotas, limits or leader priorities: {switches}the takeover isn't finalized, so run \
         `etcdctl takeover finalize`"
    ))
}
