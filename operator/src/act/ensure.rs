//! Creates and updates a cluster's Services, PDB, PVCs and pods. Each reconcile does this before it executes its step.

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};

use super::objects::{Error, NamespacedObject, ensure, ensure_owned, ignore_not_found, patch_metadata, sync_all};
use super::pv;
use super::refusal::Refusals;
use crate::crd::label::{self, FIELD_MANAGER};
use crate::crd::services::Budget;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired;
use crate::kubernetes::is_owned_by;
use crate::observe::cache::{self, Caches};
use crate::observe::saved;
use crate::observe::{EtcdState, Member, World};
use crate::plan::membership::pods;
use crate::plan::recovery::{comparison, from_pvcs};
use crate::plan::storage::replacement;
use crate::plan::storage::{deleted_pvc, offline_expansion};

/// Creates and updates all objects of a cluster. If Kubernetes refuses one, the others are still created.
pub async fn ensure_all(
    client: &Client,
    namespace: &str,
    world: &World,
    caches: &Caches,
    refusals: &mut Refusals,
) -> Result<(), Error> {
    let services = owned(world, cache::for_cluster(&caches.services, &world.cluster));
    sync_all(client, namespace, &services, desired_services(world), refusals).await?;
    let pdbs = owned(world, cache::for_cluster(&caches.pdbs, &world.cluster));
    sync_all(client, namespace, &pdbs, desired_pdb(world), refusals).await?;
    for member in &world.members {
        let patched = sync_pvc_metadata(client, world, member).await;
        if member.pvc.as_ref().is_some_and(desired::volume::is_owned_by_restore) {
            // While the EtcdRestore owns the PVC, deleting the EtcdRestore would delete the volume. So the member may
            // start only after the owner was changed.
            patched?;
        } else {
            refusals.record(patched)?;
        }
        if let Some(pvc) = &member.pvc {
            refusals.record(sync_inherited(client, &world.cluster, pvc).await)?;
        }
        refusals.record(pv::reconcile(client, namespace, world, member).await)?;
        refusals.record(annotate_expansion(client, world, member).await)?;
        if pods::needs_pvc(world, member) {
            let pvc = desired::volume::pvc_for_source(&world.cluster, &member.object, &world.bootstrap_source);
            let what = format!("the PVC of {}, built from spec.storage", member.name());
            refusals.record_for(&what, ensure(client, namespace, &pvc).await)?;
        }
        if pods::needs_pod(world, member) {
            let mut pod = pods::desired_pod(world, member);
            replacement::ignore_outdated_zones(world, &mut pod);
            refusals.record_for(&describe_pod(&member.name()), ensure_owned(client, namespace, &pod).await)?;
        }
        if let Some(pod) = member.pod.as_ref().filter(|pod| pods::has_stale_certificates(world, pod)) {
            let hash = &world.certificates.hash;
            refusals
                .record(patch_pod_metadata(client, pod, json!({"annotations": {label::CERTIFICATES: hash}})).await)?;
        }
        if let Some(pod) = member.pod.as_ref().filter(|_| pods::could_rebootstrap(member)) {
            let existing = json!({"annotations": {label::STATE: desired::pod::EXISTING}});
            refusals.record(patch_pod_metadata(client, pod, existing).await)?;
        }
    }
    for member in &world.retired {
        refusals.record(pv::reconcile(client, namespace, world, member).await)?;
    }
    for pvc in from_pvcs::left_behind(world) {
        let mark = json!({"annotations": {label::SUPERSEDED: "true"}});
        refusals.record(ignore_not_found(patch_metadata(client, pvc, mark).await))?;
    }
    refusals.record(label_voters(client, world).await)?;
    Ok(())
}

/// Describes a pod in error messages, naming the spec fields that it is built from.
pub fn describe_pod(name: &str) -> String {
    format!("the pod of {name}, built from spec.podTemplate, spec.resources, spec.image and spec.etcd")
}

/// Returns the objects that belong to the cluster or to one of its members.
fn owned<K: Resource>(world: &World, objects: Vec<K>) -> Vec<K> {
    let owners: Vec<_> =
        world.members.iter().map(|member| member.object.uid()).chain([world.cluster.uid()]).flatten().collect();
    let is_owned = |object: &K| object.owner_references().iter().any(|owner| owners.contains(&owner.uid));
    objects.into_iter().filter(is_owned).collect()
}

fn desired_services(world: &World) -> Vec<Service> {
    let cluster = &world.cluster;
    let exposure = cluster.spec.services.per_member.as_ref();
    let per_member = exposure.into_iter().flat_map(|exposure| {
        world.members.iter().map(|member| desired::services::member(cluster, &member.object, exposure))
    });
    [desired::services::peers(cluster), desired::services::client(cluster)].into_iter().chain(per_member).collect()
}

fn desired_pdb(world: &World) -> Vec<PodDisruptionBudget> {
    let voters = match &world.etcd {
        EtcdState::Available(view) => view.voters().count(),
        EtcdState::NoMembers | EtcdState::Unavailable(_) => {
            world.cluster.status.as_ref().map_or(0, |status| usize::try_from(status.voters).unwrap_or_default())
        }
    };
    let remote_voters = match &world.etcd {
        EtcdState::Available(view) => voters - world.local_voters(view).count(),
        EtcdState::NoMembers | EtcdState::Unavailable(_) if world.cluster.has_remote_members() => {
            voters.saturating_sub(world.desired_replicas())
        }
        EtcdState::NoMembers | EtcdState::Unavailable(_) => 0,
    };
    let is_wanted = world.cluster.spec.disruption.budget == Budget::Auto;
    let pdb = || {
        desired::services::pdb(
            &world.cluster,
            voters - remote_voters,
            remote_voters,
            deleted_pvc::must_block_evictions(world),
        )
    };
    is_wanted.then(pdb).into_iter().collect()
}

/// Creates, updates or deletes the PodMonitor. Returns false if its CRD isn't installed.
pub async fn sync_pod_monitor(client: &Client, namespace: &str, world: &World) -> kube::Result<bool> {
    let kind = desired::monitor::api_resource();
    let api: Api<kube::api::DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind);
    let name = world.cluster.name_any();
    let is_in_spec = world.cluster.spec.monitoring.pod_monitor.is_some();
    let wanted = desired::monitor::settings(&world.cluster, world.platform.pod_monitor_labels.as_ref());
    let result = match (wanted, api.get_opt(&name).await) {
        (_, Err(error)) => Err(error),
        // The user's own PodMonitor may have the cluster's name.
        (Some(_), Ok(Some(found))) if !is_in_spec && !desired::monitor::is_from_operator(&found) => Ok(()),
        (Some(settings), _) => {
            let monitor = desired::monitor::pod_monitor(&world.cluster, &settings);
            api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&monitor)).await.map(drop)
        }
        (None, Ok(Some(found))) if is_owned_by(&found, world.cluster.metadata.uid.as_deref()) => {
            api.delete(&name, &DeleteParams::default()).await.map(drop)
        }
        (None, Ok(_)) => Ok(()),
    };
    match result {
        Ok(()) => Ok(true),
        // For an unknown kind, the response has a status code but no reason.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(false),
        // The cluster matches its spec without this PodMonitor.
        Err(error) if !is_in_spec && super::is_rejection(&error) => {
            tracing::warn!(cluster = name, namespace, "the members aren't monitored: {}", super::format_error(&error));
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Updates the metadata of a member's PVC. The owner reference decides whether the PVC is deleted with the cluster. An
/// annotation records which cluster's data it holds.
async fn sync_pvc_metadata(client: &Client, world: &World, member: &Member) -> kube::Result<()> {
    const OUTDATED: [&str; 2] = [label::SUPERSEDED, label::FOUND_AT_REVISION];
    let Some(volume) = &member.pvc else { return Ok(()) };
    // This cluster is still bootstrapping from PVCs that an earlier cluster left behind. Don't take ownership of them
    // yet: if the user deletes the EtcdCluster to retry, Kubernetes would delete the PVCs too.
    if from_pvcs::is_in_progress(world) {
        // Without a quorum, a member may not have applied all that its PVC has.
        return match world.etcd.view().and(comparison::revision_of_pvcs(world)) {
            Some(revision) if !volume.annotations().contains_key(label::FOUND_AT_REVISION) => {
                let annotations = json!({label::FOUND_AT_REVISION: revision.to_string()});
                patch_metadata(client, volume, json!({"annotations": annotations})).await
            }
            _ => Ok(()),
        };
    }
    // The first member's PVC must be safe before the client Service selects its pod, later in this reconcile.
    let owners = match world.etcd.view() {
        Some(_) => desired::volume::owners(&world.cluster),
        None => desired::volume::initial_owners(&world.cluster, &member.object),
    };
    let mut wanted = desired::volume::annotations(&world.cluster, &member.object);
    if desired::requested_storage::needs_new_pvc(&world.cluster, volume) {
        wanted.remove(label::REQUESTED_STORAGE);
    }
    if let Some(status) = world.etcd.view().and_then(|view| view.statuses.get(&member.id()?)) {
        wanted.insert(label::LINEAGE.to_owned(), saved::lineage(&world.cluster, status.cluster_id, status.nonce));
    }
    let recovery = world.cluster.status.as_ref().and_then(|status| status.recovery.as_ref());
    wanted.extend(recovery.map(|recovery| (label::RECOVERY.to_owned(), json!(recovery).to_string())));
    let is_current = |key: &&str| wanted.get(*key).is_none_or(|value| volume.annotations().get(*key) == Some(value));
    let is_annotated = [label::DATA_OF, label::REQUESTED_STORAGE, label::STARTED_FROM, label::LINEAGE, label::RECOVERY]
        .iter()
        .all(is_current)
        && !OUTDATED.iter().any(|key| volume.annotations().contains_key(*key));
    if volume.owner_references() == owners && is_annotated {
        return Ok(());
    }
    let mut metadata = json!({"ownerReferences": owners, "annotations": wanted});
    for key in OUTDATED {
        metadata["annotations"][key] = Value::Null;
    }
    patch_metadata(client, volume, metadata).await
}

/// Updates the labels and annotations that an object has from `spec.inheritedMetadata`.
pub async fn sync_inherited(
    client: &Client,
    cluster: &EtcdCluster,
    object: &impl NamespacedObject,
) -> kube::Result<()> {
    let Some(metadata) = desired::inherited::patch(cluster, object.meta()) else { return Ok(()) };
    ignore_not_found(patch_metadata(client, object, metadata).await)
}

/// Adds or removes the EtcdMember annotations that track an offline volume expansion.
async fn annotate_expansion(client: &Client, world: &World, member: &Member) -> kube::Result<()> {
    let annotations = offline_expansion::annotation_changes(world, member);
    if annotations.is_empty() {
        return Ok(());
    }
    patch_metadata(client, &member.object, json!({"annotations": annotations})).await
}

/// Labels the pods that the client Service should select.
async fn label_voters(client: &Client, world: &World) -> kube::Result<()> {
    for member in &world.members {
        let Some(pod) = &member.pod else { continue };
        let is_endpoint = match &world.etcd {
            EtcdState::Available(view) => pods::serves_clients(world, view, member),
            EtcdState::Unavailable(failure) if failure.is_partitioned && pods::has_served_clients(world, member) => {
                true
            }
            EtcdState::Unavailable(_) | EtcdState::NoMembers => continue,
        };
        let is_labelled = pod.labels().get(label::VOTER).is_some_and(|value| value == "true");
        if is_endpoint != is_labelled {
            let value = if is_endpoint { json!("true") } else { json!(null) };
            patch_pod_metadata(client, pod, json!({"labels": {label::VOTER: value}})).await?;
        }
    }
    Ok(())
}

/// Changes a pod's metadata. Does nothing if the pod is gone.
async fn patch_pod_metadata(client: &Client, pod: &Pod, metadata: Value) -> kube::Result<()> {
    ignore_not_found(patch_metadata(client, pod, metadata).await)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::sync_pvc_metadata;
    use crate::crd::storage::Policy;
    use crate::observe::{EtcdState, World};
    use crate::plan::fixture::{Fault, Sim};
    use crate::reconcile::fixture;

    /// Kubernetes would garbage-collect the PVCs if their owner were deleted.
    #[tokio::test]
    async fn retained_pvcs_get_owner_only_after_bootstrap() {
        let (client, requests) = fixture::api(|_, _| (200, json!({"metadata": {"name": "data-a-1"}})));
        let mut sim = Sim::converged(1);
        sim.cluster.spec.bootstrap = serde_json::from_value(json!({"volumes": {}})).unwrap();
        sim.cluster.spec.storage.reclaim.on_delete = Policy::Delete;
        let (mut new, formed) = (sim.world(), sim.world());
        new.cluster.status = None;
        for (world, patches) in [(new, 0), (formed, 1)] {
            sync_pvc_metadata(&client, &world, &world.members[0]).await.unwrap();
            assert_eq!(requests.lock().len(), patches);
        }
    }

    #[tokio::test]
    async fn first_pvc_loses_its_owner_as_soon_as_its_member_serves() {
        let (client, requests) = fixture::api(|_, _| (200, json!({"metadata": {"name": "data-a-1"}})));
        let mut sim = Sim::new(1);
        sim.reconcile(Fault::None);
        sim.tick();
        sim.cluster.status = None;
        let serving = sim.world();
        for (world, patches) in [(World { etcd: EtcdState::NoMembers, ..serving.clone() }, 0), (serving, 1)] {
            sync_pvc_metadata(&client, &world, &world.members[0]).await.unwrap();
            assert_eq!(requests.lock().len(), patches);
        }
    }
}
