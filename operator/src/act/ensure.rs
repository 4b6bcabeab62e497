//! Creates and updates a cluster's Services, PDB, PVCs and pods. Each reconcile does this before it executes its step.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};

use super::disk;
use super::objects::{Error, ensure, ensure_own, update_all};
use super::refusal::Refusals;
use crate::crd::EtcdMember;
use crate::crd::label::{self, FIELD_MANAGER};
use crate::crd::services::Budget;
use crate::desired;
use crate::desired::volume::RELEASE;
use crate::kubernetes::is_owned_by;
use crate::observe::cache::{self, Caches};
use crate::observe::{Etcd, Member, World};
use crate::plan::membership::presence;
use crate::plan::storage::{claim, detach};

/// Creates and updates all objects of a cluster. If Kubernetes refuses one, the others are still created.
pub async fn ensure_all(
    client: &Client,
    namespace: &str,
    world: &World,
    caches: &Caches,
    refusals: &mut Refusals,
) -> Result<(), Error> {
    let services = owned(world, cache::of(&caches.services, &world.cluster));
    update_all(client, namespace, &services, wanted_services(world), refusals).await?;
    let budgets = owned(world, cache::of(&caches.budgets, &world.cluster));
    update_all(client, namespace, &budgets, wanted_budget(world), refusals).await?;
    for member in &world.members {
        let marked = mark_volume(client, namespace, world, member).await;
        if member.volume.as_ref().is_some_and(desired::volume::goes_with_restore) {
            // While the EtcdRestore owns the PVC, deleting the EtcdRestore would delete the volume. So the member may start only after
            // the owner was changed.
            marked?;
        } else {
            refusals.note(marked)?;
        }
        refusals.note(disk::tend(client, namespace, world, member).await)?;
        refusals.note(note_growth(client, namespace, world, member).await)?;
        if presence::wants_volume(world, member) {
            let claim = desired::volume::claim(&world.cluster, &member.object);
            let what = format!("the PVC of {}, built from spec.storage", member.name());
            refusals.note_of(&what, ensure(client, namespace, &claim).await)?;
        }
        if presence::lacks_pod(world, member) {
            let pod = presence::pod_of(world, member);
            refusals.note_of(&of_pod(&member.name()), ensure_own(client, namespace, &pod).await)?;
        }
        if let Some(pod) = member.pod.as_ref().filter(|pod| presence::has_old_files(world, pod)) {
            let hash = &world.certificates.hash;
            refusals.note(mark(client, namespace, pod, json!({"annotations": {label::CERTIFICATES: hash}})).await)?;
        }
        if let Some(pod) = member.pod.as_ref().filter(|pod| presence::holds_its_node(world, pod)) {
            refusals.note(mark(client, namespace, pod, json!({"annotations": {label::EVICTABLE: "true"}})).await)?;
        }
        if let Some(pod) = member.pod.as_ref().filter(|_| presence::could_form_again(member)) {
            let existing = json!({"annotations": {label::STATE: desired::pod::EXISTING}});
            refusals.note(mark(client, namespace, pod, existing).await)?;
        }
    }
    for member in &world.retired {
        refusals.note(disk::tend(client, namespace, world, member).await)?;
    }
    refusals.note(label_voters(client, namespace, world).await)?;
    Ok(())
}

/// Describes a pod in error messages, naming the spec fields that it is built from.
pub fn of_pod(name: &str) -> String {
    format!("the pod of {name}, built from spec.podTemplate, spec.resources, spec.image and spec.etcd")
}

/// Returns the objects that belong to the cluster or to one of its members.
fn owned<K: Resource>(world: &World, objects: Vec<K>) -> Vec<K> {
    let owners: Vec<_> =
        world.members.iter().map(|member| member.object.uid()).chain([world.cluster.uid()]).flatten().collect();
    let is_owned = |object: &K| object.owner_references().iter().any(|owner| owners.contains(&owner.uid));
    objects.into_iter().filter(is_owned).collect()
}

fn wanted_services(world: &World) -> Vec<Service> {
    let cluster = &world.cluster;
    let exposure = cluster.spec.services.per_member.as_ref();
    let of_members = exposure.into_iter().flat_map(|exposure| {
        world.members.iter().map(|member| desired::services::member(cluster, &member.object, exposure))
    });
    [desired::services::peers(cluster), desired::services::client(cluster)].into_iter().chain(of_members).collect()
}

fn wanted_budget(world: &World) -> Vec<PodDisruptionBudget> {
    let voters = match &world.etcd {
        Etcd::Seen(view) => view.voters().count(),
        Etcd::NoMembers | Etcd::Silent(_) => {
            world.cluster.status.as_ref().map_or(0, |status| usize::try_from(status.voters).unwrap_or_default())
        }
    };
    let elsewhere = match &world.etcd {
        Etcd::Seen(view) => voters - world.own_voters(view).count(),
        Etcd::NoMembers | Etcd::Silent(_) if world.is_spanning() => voters.saturating_sub(world.wanted()),
        Etcd::NoMembers | Etcd::Silent(_) => 0,
    };
    let is_wanted = world.cluster.spec.disruption.budget == Budget::Auto;
    let budget =
        || desired::services::budget(&world.cluster, voters - elsewhere, elsewhere, claim::must_all_run(world));
    is_wanted.then(budget).into_iter().collect()
}

/// Creates, updates or deletes the PodMonitor. Returns false if its CRD isn't installed.
pub async fn keep_pod_monitor(client: &Client, namespace: &str, world: &World) -> kube::Result<bool> {
    let kind = desired::monitor::kind();
    let api: Api<kube::api::DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind);
    let name = world.cluster.name_any();
    let done = match &world.cluster.spec.monitoring.pod_monitor {
        Some(asked) => {
            let monitor = desired::monitor::pod_monitor(&world.cluster, asked);
            api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&monitor)).await.map(drop)
        }
        None => match api.get_opt(&name).await {
            Ok(Some(found)) if is_owned_by(&found, world.cluster.metadata.uid.as_deref()) => {
                api.delete(&name, &DeleteParams::default()).await.map(drop)
            }
            found => found.map(drop),
        },
    };
    match done {
        Ok(()) => Ok(true),
        // For an unknown kind, the response has a status code but no reason.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(false),
        Err(error) => Err(error),
    }
}

/// Sets the PVC's owner reference, which decides whether it is deleted with the cluster, and annotates which cluster's
/// data it holds. Also removes a label that release 82d7c89 added by mistake.
async fn mark_volume(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<()> {
    let Some(volume) = &member.volume else { return Ok(()) };
    // Leave the retained PVCs of an earlier cluster unchanged until this cluster has bootstrapped from them: the user
    // may delete the EtcdCluster and retry.
    if world.cluster.spec.kept_volumes().is_some() && world.cluster.formed_id().is_none() {
        return Ok(());
    }
    let owners = desired::volume::owners(&world.cluster);
    let wanted = desired::volume::claim(&world.cluster, &member.object);
    let is_noted = volume.annotations().get(label::DATA_OF) == wanted.annotations().get(label::DATA_OF);
    if volume.owner_references() == owners && !volume.labels().contains_key(RELEASE) && is_noted {
        return Ok(());
    }
    let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let metadata = json!({"ownerReferences": owners, "annotations": wanted.annotations(), "labels": {RELEASE: null}});
    let patch = Patch::Merge(json!({"metadata": metadata}));
    volumes.patch_metadata(&volume.name_any(), &PatchParams::default(), &patch).await.map(drop)
}

/// Adds or removes the EtcdMember annotations that track an offline volume expansion.
async fn note_growth(client: &Client, namespace: &str, world: &World, member: &Member) -> kube::Result<()> {
    let notes = detach::notes(world, member);
    if notes.is_empty() {
        return Ok(());
    }
    let members: Api<EtcdMember> = Api::namespaced(client.clone(), namespace);
    let patch = Patch::Merge(json!({"metadata": {"annotations": notes}}));
    members.patch_metadata(&member.name(), &PatchParams::default(), &patch).await.map(drop)
}

/// Labels the pods that the client Service should select.
async fn label_voters(client: &Client, namespace: &str, world: &World) -> kube::Result<()> {
    for member in &world.members {
        let Some(pod) = &member.pod else { continue };
        let takes_clients = match &world.etcd {
            Etcd::Seen(view) => presence::takes_clients(world, view, member),
            Etcd::Silent(silence) if silence.is_cut_off && presence::has_taken_clients(world, member) => true,
            Etcd::Silent(_) | Etcd::NoMembers => continue,
        };
        let is_labelled = pod.labels().get(label::VOTER).is_some_and(|value| value == "true");
        if takes_clients != is_labelled {
            let value = if takes_clients { json!("true") } else { json!(null) };
            mark(client, namespace, pod, json!({"labels": {label::VOTER: value}})).await?;
        }
    }
    Ok(())
}

/// Changes a pod's metadata. Does nothing if the pod is gone.
async fn mark(client: &Client, namespace: &str, pod: &Pod, metadata: Value) -> kube::Result<()> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let patch = Patch::Merge(json!({"metadata": metadata}));
    match pods.patch_metadata(&pod.name_any(), &PatchParams::default(), &patch).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::mark_volume;
    use crate::crd::storage::Policy;
    use crate::plan::fixture::Sim;
    use crate::reconcile::fixture;

    /// Kubernetes would garbage-collect the PVCs if their owner were deleted.
    #[tokio::test]
    async fn retained_pvcs_get_owner_only_after_bootstrap() {
        let (client, requests) = fixture::api(|_, _| (200, json!({"metadata": {"name": "data-a-1"}})));
        let mut sim = Sim::settled(1);
        sim.cluster.spec.bootstrap = serde_json::from_value(json!({"volumes": {}})).unwrap();
        sim.cluster.spec.storage.reclaim.on_delete = Policy::Delete;
        let (mut new, formed) = (sim.world(), sim.world());
        new.cluster.status = None;
        for (world, patches) in [(new, 0), (formed, 1)] {
            mark_volume(&client, "ns", &world, &world.members[0]).await.unwrap();
            assert_eq!(requests.lock().len(), patches);
        }
    }
}
