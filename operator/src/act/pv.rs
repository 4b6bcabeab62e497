//! Keeps a member's data from being deleted along with its PVC. Sets the PV's reclaim policy to `Retain` while the data
//! is at risk, rebinds the PV if its PVC was deleted, and restores the policy afterwards. [`crate::plan::storage::pv`]
//! decides which is needed.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use super::objects::{ensure, is_namespace_terminating, patch_metadata};
use super::pvc_finalizer;
use super::refusal::is_rejection;
use crate::crd::label;
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember};
use crate::desired;
use crate::observe::{Member, World, named};
use crate::plan::storage::pv::{self, PvAction};

/// Annotation on a PersistentVolume: its reclaim policy before the operator retained it.
const ORIGINAL_POLICY: &str = "quorate.io/reclaim-policy";
const DELETE: &str = "Delete";

/// Protects a member's data before its pod is deleted: retains the PV or, if RBAC forbids that, adds a finalizer to the
/// PVC. Returns false if the pod must not be deleted yet.
pub async fn protect_data(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<bool> {
    if retain(client, namespace, member).await? {
        return Ok(true);
    }
    match &member.pvc {
        Some(pvc) if pv::needs_finalizer(world, member) => pvc_finalizer::add(client, pvc).await,
        _ => Ok(!pv::depends_on_retention(member)),
    }
}

/// Retains the member's PV, so that the data survives the deletion of the PVC. Returns false if there is no PV, the
/// namespace is terminating, or RBAC forbids changing PVs.
async fn retain(client: &Client, namespace: &str, member: &Member) -> kube::Result<bool> {
    let pvc = member.pvc.as_ref().and_then(|pvc| pvc.spec.as_ref());
    let Some(name) = pvc.and_then(|spec| spec.volume_name.as_deref()) else { return Ok(false) };
    // The EtcdMember is about to be deleted, so nothing would restore the reclaim policy.
    if is_namespace_terminating(client, namespace).await {
        return Ok(false);
    }
    let pvs: Api<PersistentVolume> = Api::all(client.clone());
    let Some(spec) = get_pv(&pvs, name, member).await?.and_then(|pv| pv.spec) else { return Ok(false) };
    // Annotate the EtcdMember first, so that after a crash the operator still knows that it has to restore the reclaim
    // policy.
    record_retained_pv(client, member, json!(name)).await?;
    if spec.persistent_volume_reclaim_policy.as_deref() != Some(DELETE) {
        return Ok(true);
    }
    match set_reclaim_policy(&pvs, name, "Retain", json!(DELETE)).await {
        Err(error) if is_rejection(&error) => {
            record_retained_pv(client, member, Value::Null).await?;
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

/// Executes the action that [`pv::next_action`] plans for the member's PV.
pub async fn reconcile(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<()> {
    match pv::next_action(world, member) {
        PvAction::Nothing => Ok(()),
        // If the PV can't be retained, don't fall back to a PVC finalizer. The namespace may be terminating. The
        // operator would then lose its RBAC permissions there and could never remove the finalizer.
        PvAction::Retain => retain(client, namespace, member).await.map(drop),
        PvAction::Release => release(client, member).await,
        PvAction::RemoveFinalizer => remove_pvc_finalizer(client, member).await,
        PvAction::RecreatePvc => recreate_pvc(client, namespace, world, member).await,
    }
}

/// Recreates the deleted PVC of a retained PV.
async fn recreate_pvc(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<()> {
    let Some(name) = member.retained_pv() else { return Ok(()) };
    let pvs: Api<PersistentVolume> = Api::all(client.clone());
    let Some(pv) = get_pv(&pvs, name, member).await? else {
        return record_retained_pv(client, member, Value::Null).await;
    };
    // `claimRef` has the uid of the deleted PVC. Without the uid, the PV binds to a new PVC of the same name.
    let unbind = json!({"spec": {"claimRef": {"uid": null, "resourceVersion": null}}});
    pvs.patch(name, &PatchParams::default(), &Patch::Merge(unbind)).await?;
    ensure(client, namespace, &prebound_pvc(&world.cluster, &member.object, &pv)).await
}

async fn remove_pvc_finalizer(client: &Client, member: &Member) -> kube::Result<()> {
    match &member.pvc {
        Some(pvc) => pvc_finalizer::remove(client, pvc).await,
        None => Ok(()),
    }
}

/// Removes the PVC finalizer and restores the PV's original reclaim policy.
pub async fn release(client: &Client, member: &Member) -> kube::Result<()> {
    remove_pvc_finalizer(client, member).await?;
    let Some(name) = member.retained_pv() else { return Ok(()) };
    let pvs: Api<PersistentVolume> = Api::all(client.clone());
    if let Some(pv) = get_pv(&pvs, name, member).await?
        && let Some(policy) = pv.annotations().get(ORIGINAL_POLICY)
    {
        set_reclaim_policy(&pvs, name, policy, Value::Null).await?;
    }
    record_retained_pv(client, member, Value::Null).await
}

/// Returns the PV, or `None` if it is missing or RBAC forbids reading it. A namespace-scoped operator therefore treats
/// even a retained PV as missing.
///
/// A PV of another PVC also counts as missing, because users of the namespace can choose `name`.
async fn get_pv(pvs: &Api<PersistentVolume>, name: &str, member: &Member) -> kube::Result<Option<PersistentVolume>> {
    let is_own = |pv: &PersistentVolume| {
        let claim = pv.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
        claim.namespace == member.object.namespace() && claim.name == Some(desired::name::pvc(&member.name()))
    };
    match named::get(pvs, name).await {
        Err(error) if is_rejection(&error) => Ok(None),
        found => Ok(found?.filter(is_own)),
    }
}

fn prebound_pvc(cluster: &EtcdCluster, member: &EtcdMember, pv: &PersistentVolume) -> PersistentVolumeClaim {
    let mut pvc = desired::volume::pvc(cluster, member);
    let (spec, pv_spec) = (pvc.spec.get_or_insert_default(), pv.spec.clone().unwrap_or_default());
    spec.volume_name = Some(pv.name_any());
    spec.storage_class_name = Some(pv_spec.storage_class_name.unwrap_or_default());
    let size = pv_spec.capacity.and_then(|mut capacity| capacity.remove("storage"));
    if let Some(size) = size {
        spec.resources.get_or_insert_default().requests = Some(BTreeMap::from([("storage".to_owned(), size)]));
    }
    pvc
}

async fn set_reclaim_policy(pvs: &Api<PersistentVolume>, name: &str, policy: &str, before: Value) -> kube::Result<()> {
    let spec = json!({"persistentVolumeReclaimPolicy": policy});
    let patch = json!({"metadata": {"annotations": {ORIGINAL_POLICY: before}}, "spec": spec});
    pvs.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

async fn record_retained_pv(client: &Client, member: &Member, pv: Value) -> kube::Result<()> {
    patch_metadata(client, &member.object, json!({"annotations": {label::DISK: pv}})).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::Sim;
    use crate::reconcile::fixture;

    #[tokio::test]
    async fn pv_of_another_namespace_is_never_unbound() {
        let world = Sim::converged(1).world();
        let mut member = world.members[0].clone();
        member.object.annotations_mut().insert(label::DISK.to_owned(), "disk".to_owned());
        for (namespace, is_unbound) in [("ns", true), ("other", false)] {
            let claim = json!({"namespace": namespace, "name": desired::name::pvc(&member.name())});
            let (client, requests) =
                fixture::api(move |_, _| (200, json!({"metadata": {"name": "disk"}, "spec": {"claimRef": claim}})));
            recreate_pvc(&client, "ns", &world, &member).await.unwrap();
            assert_eq!(requests.lock().contains(&"PATCH /api/v1/persistentvolumes/disk".to_owned()), is_unbound);
        }
    }

    #[test]
    fn recreated_pvc_matches_pv_size_and_storage_class() {
        let sim = Sim::converged(1);
        let pv: PersistentVolume = serde_json::from_value(json!({"metadata": {"name": "disk-1"},
            "spec": {"capacity": {"storage": "7Gi"}, "storageClassName": "fast"}}))
        .unwrap();
        let pvc = prebound_pvc(&sim.cluster, &sim.world().members[0].object, &pv);
        let spec = serde_json::to_value(pvc.spec).unwrap();
        assert_eq!((&spec["volumeName"], &spec["storageClassName"]), (&json!("disk-1"), &json!("fast")));
        assert_eq!(spec["resources"]["requests"]["storage"], "7Gi");
    }
}
