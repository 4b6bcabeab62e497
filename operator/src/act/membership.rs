//! Executes a planned [`Step`] against the Kubernetes API or the etcd API.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use quorate_format::etcd_error::EtcdError;
use serde_json::{Value, json};

use super::objects::{delete, gone, larger};
use crate::crd::member::{Begins, Leaves};
use crate::crd::{EtcdMember, label};
use crate::desired::name;
use crate::etcd_client;
use crate::observe::View;
use crate::observe::members::ask::Asked;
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
pub async fn perform(
    step: &Step,
    namespace: &str,
    client: &Client,
    view: Option<&View>,
    asked: &Asked,
) -> Result<(), Error> {
    let members: Api<EtcdMember> = Api::namespaced(client.clone(), namespace);
    let record = async |name: &str, spec: Value| {
        let patch = Patch::Merge(json!({"spec": spec}));
        members.patch(name, &PatchParams::default(), &patch).await.map(drop)
    };
    match step {
        Step::Intend(member) => drop(members.create(&PostParams::default(), member).await?),
        Step::Record { member, id, initial_cluster } => {
            record(member, json!({"id": format!("{id:x}"), "initialCluster": initial_cluster})).await?;
        }
        Step::Elect { member } => record(member, json!({"begins": Begins::Recovering})).await?,
        Step::Disarm { member } => record(member, json!({"begins": Begins::Joined})).await?,
        Step::Dismiss { member, why } => record(member, json!({"leaves": why})).await?,
        Step::Retire { member, restore } => retire(&members, member, Some(restore)).await?,
        Step::Reinstate { member } => retire(&members, member, None).await?,
        Step::Readdress { member, peer_url } => record(member, json!({"peerUrl": peer_url})).await?,
        Step::Update { id, peer_url, .. } => leader(view, asked)?.update(*id, peer_url).await?,
        Step::Announce { peer_url, .. } => leader(view, asked)?.add_learner(peer_url).await?,
        Step::Promote { id, .. } => leader(view, asked)?.promote(*id).await?,
        Step::Remove { id, .. } => leader(view, asked)?.remove(*id).await?,
        // `reconcile::migration` does this step, because it calls the mirror and not a member.
        Step::CutOver => {}
        // The new quota or defaults are already in the status, from which the pods are built.
        Step::RaiseQuota { .. } | Step::AdoptDefaults => {}
        Step::Defragment { id, .. } => client_of(*id, asked)?.defragment().await?,
        Step::Compact { revision } => leader(view, asked)?.compact(*revision).await?,
        Step::ClearAlarm { id } => leader(view, asked)?.clear_alarm(*id).await?,
        Step::HandOver { to, .. } => leader(view, asked)?.hand_over(*to).await?,
        Step::DeletePod { pod, uid } => {
            delete::<Pod>(client, namespace, pod, uid).await?;
        }
        Step::DeleteVolume { volume, uid } => {
            delete::<PersistentVolumeClaim>(client, namespace, volume, uid).await?;
        }
        Step::GrowVolume { volume, size } => {
            let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            volumes.patch(volume, &PatchParams::default(), &Patch::Merge(larger(size))).await?;
        }
        Step::Forget { member } => forget(&members, member, namespace, client).await?,
    }
    Ok(())
}

/// Sets or clears `spec.leaves` and the EtcdRestore's uid atomically. An EtcdMember with only one of them would be
/// misinterpreted.
async fn retire(members: &Api<EtcdMember>, member: &str, restore: Option<&String>) -> kube::Result<()> {
    let why = restore.map(|_| Leaves::Restored);
    let patch = json!({"metadata": {"annotations": {label::SUCCESSOR: restore}}, "spec": {"leaves": why}});
    members.patch(member, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

/// Deletes the EtcdMember. First removes the annotation that marks its PVC as holding the cluster's data, because the
/// PVC may be retained.
async fn forget(members: &Api<EtcdMember>, member: &str, namespace: &str, client: &Client) -> kube::Result<()> {
    let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let patch = Patch::Merge(json!({"metadata": {"annotations": {label::DATA_OF: null}}}));
    gone(volumes.patch_metadata(&name::volume(member), &PatchParams::default(), &patch).await)?;
    gone(members.delete(member, &DeleteParams::default()).await)
}

fn client_of(id: u64, asked: &Asked) -> Result<&etcd_client::Client, Error> {
    asked.clients.iter().find(|(found, _)| *found == id).map(|(_, client)| client).ok_or(Error::Unreachable)
}

/// Returns a client for the leader or, if the leader is unreachable, for a member that forwards the request.
pub fn leader<'a>(view: Option<&View>, asked: &'a Asked) -> Result<&'a etcd_client::Client, Error> {
    let leader = view.map(View::leader).unwrap_or_default();
    let is_voter = |id: u64| view.and_then(|view| view.row(id)).is_some_and(|row| !row.is_learner);
    let usefulness = |(id, _): &&(u64, etcd_client::Client)| (*id == leader, is_voter(*id));
    asked.clients.iter().max_by_key(usefulness).map(|(_, client)| client).ok_or(Error::Unreachable)
}
