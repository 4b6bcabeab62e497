//! PV retention: sets the reclaim policy to `Retain` while a PVC is unprotected, rebinds a PV whose PVC was deleted,
//! and restores the policy afterwards. [`crate::plan::storage::disk`] decides which is needed.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use super::hold;
use super::objects::{ensure, is_ending};
use super::refusal::is_refusal;
use crate::crd::{EtcdCluster, EtcdMember, label};
use crate::desired;
use crate::observe::{Member, World};
use crate::plan::storage::disk::{self, Need};

/// Annotation on a PersistentVolume: its reclaim policy before the operator retained it.
const RECLAIM: &str = "quorate.io/reclaim-policy";
const DELETE: &str = "Delete";

/// Protects a member's data before its pod is deleted: retains the PV or, if RBAC forbids that, adds a finalizer to the
/// PVC. Returns false if the pod must not be deleted yet.
pub async fn secure(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<bool> {
    if retain(client, namespace, member).await? {
        return Ok(true);
    }
    match &member.volume {
        Some(claim) if disk::needs_claim(world, member) => hold::hold(client, claim).await,
        _ => Ok(!disk::is_counted_on(member)),
    }
}

/// Retains the member's PV, so that the data survives the deletion of the PVC. Returns false if there is no PV, the
/// namespace is terminating, or RBAC forbids changing PVs.
async fn retain(client: &Client, namespace: &str, member: &Member) -> kube::Result<bool> {
    let claim = member.volume.as_ref().and_then(|claim| claim.spec.as_ref());
    let Some(name) = claim.and_then(|spec| spec.volume_name.as_deref()) else { return Ok(false) };
    // The EtcdMember is about to be deleted, so nothing would restore the reclaim policy.
    if is_ending(client, namespace).await {
        return Ok(false);
    }
    let disks: Api<PersistentVolume> = Api::all(client.clone());
    let Some(spec) = find(&disks, name).await?.and_then(|disk| disk.spec) else { return Ok(false) };
    // Annotate the EtcdMember first, so that after a crash the operator still knows that it has to restore the reclaim
    // policy.
    remember(client, namespace, &member.name(), json!(name)).await?;
    if spec.persistent_volume_reclaim_policy.as_deref() != Some(DELETE) {
        return Ok(true);
    }
    match set_policy(&disks, name, "Retain", json!(DELETE)).await {
        Err(error) if is_refusal(&error) => {
            remember(client, namespace, &member.name(), Value::Null).await?;
            Ok(false)
        }
        done => done.map(|()| true),
    }
}

/// Executes the action that [`disk::need`] plans for the member's PV.
pub async fn tend(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<()> {
    match disk::need(world, member) {
        Need::Nothing => Ok(()),
        // No fallback to a PVC finalizer here: the pod may be gone because the namespace is terminating, and the
        // operator would lose its RBAC permissions there before it could remove the finalizer.
        Need::Retain => retain(client, namespace, member).await.map(drop),
        Need::Release => release(client, namespace, member).await,
        Need::Free => free(client, member).await,
        Need::Claim => claim(client, namespace, world, member).await,
    }
}

/// Recreates the deleted PVC of a retained PV.
async fn claim(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<()> {
    let Some(name) = member.kept_disk() else { return Ok(()) };
    let disks: Api<PersistentVolume> = Api::all(client.clone());
    let Some(disk) = find(&disks, name).await? else {
        return remember(client, namespace, &member.name(), Value::Null).await;
    };
    // `claimRef` has the uid of the deleted PVC. Without the uid, the PV binds to a new PVC of the same name.
    let anew = json!({"spec": {"claimRef": {"uid": null, "resourceVersion": null}}});
    disks.patch(name, &PatchParams::default(), &Patch::Merge(anew)).await?;
    ensure(client, namespace, &claim_of(&world.cluster, &member.object, &disk)).await
}

async fn free(client: &Client, member: &Member) -> kube::Result<()> {
    match &member.volume {
        Some(claim) => hold::free(client, claim).await,
        None => Ok(()),
    }
}

/// Removes the PVC finalizer and restores the PV's original reclaim policy.
pub async fn release(client: &Client, namespace: &str, member: &Member) -> kube::Result<()> {
    free(client, member).await?;
    let Some(name) = member.kept_disk() else { return Ok(()) };
    let disks: Api<PersistentVolume> = Api::all(client.clone());
    if let Some(disk) = find(&disks, name).await?
        && let Some(policy) = disk.annotations().get(RECLAIM)
    {
        set_policy(&disks, name, policy, Value::Null).await?;
    }
    remember(client, namespace, &member.name(), Value::Null).await
}

/// Returns the PV, or `None` if it is missing or RBAC forbids reading it. A namespace-scoped operator therefore can't
/// rely on PVs that another operator has retained.
async fn find(disks: &Api<PersistentVolume>, name: &str) -> kube::Result<Option<PersistentVolume>> {
    match disks.get_opt(name).await {
        Err(error) if is_refusal(&error) => Ok(None),
        found => found,
    }
}

/// Builds a PVC that is pre-bound to this PV.
fn claim_of(cluster: &EtcdCluster, member: &EtcdMember, disk: &PersistentVolume) -> PersistentVolumeClaim {
    let mut claim = desired::volume::claim(cluster, member);
    let (spec, of_disk) = (claim.spec.get_or_insert_default(), disk.spec.clone().unwrap_or_default());
    spec.volume_name = Some(disk.name_any());
    spec.storage_class_name = Some(of_disk.storage_class_name.unwrap_or_default());
    let room = of_disk.capacity.and_then(|mut capacity| capacity.remove("storage"));
    if let Some(room) = room {
        spec.resources.get_or_insert_default().requests = Some(BTreeMap::from([("storage".to_owned(), room)]));
    }
    claim
}

async fn set_policy(disks: &Api<PersistentVolume>, name: &str, policy: &str, before: Value) -> kube::Result<()> {
    let spec = json!({"persistentVolumeReclaimPolicy": policy});
    let patch = json!({"metadata": {"annotations": {RECLAIM: before}}, "spec": spec});
    disks.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

async fn remember(client: &Client, namespace: &str, member: &str, disk: Value) -> kube::Result<()> {
    let members: Api<EtcdMember> = Api::namespaced(client.clone(), namespace);
    let patch = json!({"metadata": {"annotations": {label::DISK: disk}}});
    members.patch_metadata(member, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::Sim;

    #[test]
    fn recreated_pvc_matches_pv_size_and_storage_class() {
        let sim = Sim::settled(1);
        let disk: PersistentVolume = serde_json::from_value(json!({"metadata": {"name": "disk-1"},
            "spec": {"capacity": {"storage": "7Gi"}, "storageClassName": "fast"}}))
        .unwrap();
        let claim = claim_of(&sim.cluster, &sim.world().members[0].object, &disk);
        let spec = serde_json::to_value(claim.spec).unwrap();
        assert_eq!((&spec["volumeName"], &spec["storageClassName"]), (&json!("disk-1"), &json!("fast")));
        assert_eq!(spec["resources"]["requests"]["storage"], "7Gi");
    }
}
