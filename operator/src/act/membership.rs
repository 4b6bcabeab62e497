//! Executes a planned [`Step`] against the Kubernetes API or the etcd API.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use quorate_format::etcd_error::EtcdError;
use serde_json::{Value, json};

use super::objects::{delete, ignore_gone, resize_patch};
use crate::crd::label;
use crate::crd::member::{Begins, Leaves};
use crate::crd::v1alpha1::EtcdMember;
use crate::desired::{database, name};
use crate::etcd_client;
use crate::observe::ClusterView;
use crate::observe::members::probe::Connections;
use crate::plan::Step;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the API server can't be reached or refuses a change")]
    Kubernetes(#[from] kube::Error),
    #[error("etcd rejected a change")]
    Etcd(#[source] etcd_client::Error),
    #[error("etcd changes its members only after all others have been connected for 5 s; the operator tries again")]
    Unhealthy(#[source] etcd_client::Error),
    #[error("no member can be reached for a change")]
    Unreachable,
}

impl From<etcd_client::Error> for Error {
    fn from(error: etcd_client::Error) -> Self {
        match error.etcd_error() {
            Some(EtcdError::Unhealthy) => Self::Unhealthy(error),
            _ => Self::Etcd(error),
        }
    }
}

/// Executes a step. Even after an error it may have taken effect, because the response can be lost, so the next
/// reconcile always observes the state again.
pub async fn execute(
    step: &Step,
    namespace: &str,
    client: &Client,
    view: Option<&ClusterView>,
    connections: &Connections,
) -> Result<(), Error> {
    let members: Api<EtcdMember> = Api::namespaced(client.clone(), namespace);
    let patch_spec = async |name: &str, spec: Value| {
        let patch = Patch::Merge(json!({"spec": spec}));
        members.patch(name, &PatchParams::default(), &patch).await.map(drop)
    };
    match step {
        Step::CreateMember(member) => drop(members.create(&PostParams::default(), member).await?),
        Step::RecordMemberId { member, id, initial_cluster } => {
            patch_spec(member, json!({"id": format!("{id:x}"), "initialCluster": initial_cluster})).await?;
        }
        Step::SelectSurvivor { member } => patch_spec(member, json!({"begins": Begins::Recovering})).await?,
        Step::MarkJoined { member } => patch_spec(member, json!({"begins": Begins::Joined})).await?,
        Step::MarkForRemoval { member, reason } => patch_spec(member, json!({"leaves": reason})).await?,
        Step::Retire { member, restore } => retire(&members, member, Some(restore)).await?,
        Step::Reinstate { member } => retire(&members, member, None).await?,
        Step::RecordPeerUrl { member, peer_url } => patch_spec(member, json!({"peerUrl": peer_url})).await?,
        Step::UpdatePeerUrl { id, peer_url, .. } => leader_client(view, connections)?.update(*id, peer_url).await?,
        Step::AddLearner { peer_url, .. } => leader_client(view, connections)?.add_learner(peer_url).await?,
        Step::PromoteLearner { id, .. } => leader_client(view, connections)?.promote(*id).await?,
        Step::RemoveMember { id, .. } => leader_client(view, connections)?.remove(*id).await?,
        // `reconcile::migration` executes this step, because it calls the migration mirror and not a member.
        Step::CutOver => {}
        // These steps only change the cluster's status, which has already been written. Pods get the new quota or
        // defaults from there.
        Step::RaiseQuota { .. } | Step::AdoptDefaults => {}
        Step::Defragment { id, .. } => client_of(*id, connections)?.defragment().await?,
        Step::Compact { revision } => leader_client(view, connections)?.compact(*revision).await?,
        Step::DisarmAlarm { id } => leader_client(view, connections)?.disarm_nospace(*id).await?,
        Step::FinalizeTakeover => {
            // The members compare their data first.
            let sizes = view.iter().flat_map(|view| view.statuses.values()).map(|status| status.database_bytes);
            let read_time = database::read_time(sizes.max().unwrap_or_default() as f64);
            leader_client(view, connections)?.finalize_takeover(read_time).await?;
        }
        Step::TransferLeadership { to, .. } => leader_client(view, connections)?.move_leader(*to).await?,
        Step::DeletePod { pod, uid } => {
            delete::<Pod>(client, namespace, pod, uid).await?;
        }
        Step::ResizePod { pod, uid, resources, hash } => {
            super::resize::pod(client, namespace, (pod, uid), resources, hash).await?
        }
        Step::DeletePvc { pvc, uid } => {
            delete::<PersistentVolumeClaim>(client, namespace, pvc, uid).await?;
        }
        Step::ExpandPvc { pvc, size } => {
            let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            volumes.patch(pvc, &PatchParams::default(), &Patch::Merge(resize_patch(size))).await?;
        }
        Step::DeleteMember { member } => delete_member(&members, member, namespace, client).await?,
    }
    Ok(())
}

/// Marks the member as replaced by the EtcdRestore with the uid `restore`, or clears that mark for `None`. A single
/// patch changes `spec.leaves` and the annotation, because the planner would misread one without the other.
async fn retire(members: &Api<EtcdMember>, member: &str, restore: Option<&String>) -> kube::Result<()> {
    let why = restore.map(|_| Leaves::Restored);
    let patch = json!({"metadata": {"annotations": {label::SUCCESSOR: restore}}, "spec": {"leaves": why}});
    members.patch(member, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

/// Deletes the EtcdMember. First removes the annotation that marks its PVC as holding the cluster's data, because the
/// PVC may be retained.
async fn delete_member(members: &Api<EtcdMember>, member: &str, namespace: &str, client: &Client) -> kube::Result<()> {
    let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let patch = Patch::Merge(json!({"metadata": {"annotations": {label::DATA_OF: null, label::REMOVED: "true"}}}));
    ignore_gone(volumes.patch_metadata(&name::pvc(member), &PatchParams::default(), &patch).await)?;
    ignore_gone(members.delete(member, &DeleteParams::default()).await)
}

fn client_of(id: u64, connections: &Connections) -> Result<&etcd_client::Client, Error> {
    connections.clients.iter().find(|(found, _)| *found == id).map(|(_, client)| client).ok_or(Error::Unreachable)
}

/// Returns a client for the leader or, if the leader is unreachable, for a member that forwards the request.
pub fn leader_client<'a>(
    view: Option<&ClusterView>,
    connections: &'a Connections,
) -> Result<&'a etcd_client::Client, Error> {
    let leader = view.map(ClusterView::leader).unwrap_or_default();
    let is_voter = |id: u64| view.and_then(|view| view.entry(id)).is_some_and(|entry| !entry.is_learner);
    let preference = |(id, _): &&(u64, etcd_client::Client)| (*id == leader, is_voter(*id));
    connections.clients.iter().max_by_key(preference).map(|(_, client)| client).ok_or(Error::Unreachable)
}
