//! Adopts orphaned objects and restores a cluster's saved status, as planned by [`crate::plan::recovery::adopt`].

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;
use kube::api::Api;
use kube::runtime::events::EventType;
use serde_json::json;

use super::saved::{original_status, save};
use super::{Context, POLL_INTERVAL, STEP_DELAY, refetch, write_cluster_status};
use crate::act::{self, NamespacedObject};
use crate::crd::condition::Reason;
use crate::crd::v1alpha1::{EtcdCluster, EtcdClusterStatus, EtcdMember};
use crate::desired::{member, name};
use crate::observe::cache;
use crate::observe::saved::{self, SavedState};
use crate::plan::recovery::adopt::{self, RestoredObjects, ResumeDecision};
use crate::{events, status};

/// Adopts the cluster's orphaned objects. Returns a requeue delay if the reconcile must stop here, because objects were
/// adopted or are still missing.
pub(super) async fn run(cluster: &EtcdCluster, context: &Context) -> kube::Result<Option<Duration>> {
    let etcd_members = cache::for_cluster(&context.caches.members, cluster);
    // Resume an EtcdCluster that was restored from a Kubernetes backup. Check again with a fresh copy from the API
    // server, because the cache may not show that the last reconcile has already restored the status.
    if adopt::original_state(cluster).is_some()
        && let Some(cluster) = refetch(&context.client, cluster).await?
        && let Some(saved) = adopt::original_state(&cluster)
    {
        return resume(&cluster, &saved, &etcd_members, context).await.map(Some);
    }
    if cluster.spec.paused {
        return Ok(None);
    }
    let orphans = adopt::adoptable_members(cluster, &etcd_members);
    if !orphans.is_empty() {
        adopt_members(cluster, &orphans, context).await?;
        return Ok(Some(STEP_DELAY));
    }
    // A brand-new cluster adopts nothing that an earlier cluster of the same name left behind. It must not inherit the
    // CA Secret, because the earlier cluster's users may still have that key.
    if !etcd_members.iter().any(|etcd_member| member::belongs_to(cluster, etcd_member))
        && cluster.spec.kept_volumes().is_none()
    {
        return Ok(None);
    }
    let caches = &context.caches;
    let adopted = [
        adopt_all(cluster, &etcd_members, cache::for_cluster(&caches.pods, cluster), context).await?,
        adopt_all(cluster, &etcd_members, cache::for_cluster(&caches.services, cluster), context).await?,
        adopt_all(cluster, &etcd_members, cache::for_cluster(&caches.pdbs, cluster), context).await?,
        adopt_secrets(cluster, context).await?,
    ];
    Ok(adopted.contains(&true).then_some(STEP_DELAY))
}

async fn resume(
    cluster: &EtcdCluster,
    saved: &SavedState,
    etcd_members: &[EtcdMember],
    context: &Context,
) -> kube::Result<Duration> {
    let (namespace, now) = (cluster.namespace().unwrap_or_default(), Timestamp::now());
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
    let has_client_secret = secrets.get_opt(&name::client_secret(&cluster.name_any())).await?.is_some();
    let pvcs = cache::for_cluster(&context.caches.pvcs, cluster);
    let status =
        match adopt::resume(cluster, saved, &RestoredObjects { etcd_members, pvcs: &pvcs, has_client_secret, now }) {
            ResumeDecision::Wait(message) => status::waiting(cluster, Reason::Restoring, &message, now),
            ResumeDecision::Resume(missing) => {
                for etcd_member in &missing {
                    act::ensure(&context.client, &namespace, etcd_member).await?;
                }
                adopt_members(cluster, &adopt::adoptable_members(cluster, etcd_members), context).await?;
                let restored = EtcdCluster { status: original_status::<EtcdClusterStatus>(cluster), ..cluster.clone() };
                status::waiting(&restored, Reason::Restoring, "the restored members are starting", now)
            }
        };
    write_cluster_status(&context.client, cluster, &status).await?;
    Ok(POLL_INTERVAL)
}

async fn adopt_members(cluster: &EtcdCluster, orphans: &[&EtcdMember], context: &Context) -> kube::Result<()> {
    if orphans.is_empty() {
        return Ok(());
    }
    if SavedState::from_annotation(cluster).is_none() {
        // The orphaned EtcdMembers are of unknown origin. They may be clones of a cluster that still runs with the same
        // cluster id. Give this cluster's backups their own tag (`branch`), so that the two clusters' backups don't
        // mix.
        let saved =
            SavedState::new(cluster, &cluster.status.clone().unwrap_or_default(), context.kubernetes_id().await?);
        save(context, cluster, &SavedState { branch: Some(saved::new_branch(cluster)), ..saved }).await?;
    }
    for etcd_member in orphans {
        set_owner(*etcd_member, member::owner(cluster), context).await?;
    }
    let names: Vec<String> = orphans.iter().map(|etcd_member| etcd_member.name_any()).collect();
    let note = format!("adopted the EtcdMembers {}, which had no owner", names.join(", "));
    context.events.publish(cluster, vec![events::event(EventType::Normal, "Adopted", "Adopt", &note, None)]).await;
    Ok(())
}

/// Adopts the orphans among `objects`. Returns whether there were any.
async fn adopt_all<K: NamespacedObject>(
    cluster: &EtcdCluster,
    etcd_members: &[EtcdMember],
    objects: Vec<K>,
    context: &Context,
) -> kube::Result<bool> {
    let mut has_adopted = false;
    for object in &objects {
        has_adopted |= set_owner(object, adopt::owner(cluster, etcd_members, object), context).await?;
    }
    Ok(has_adopted)
}

async fn adopt_secrets(cluster: &EtcdCluster, context: &Context) -> kube::Result<bool> {
    let cached = context.secrets.get(&context.client, cluster, false).await?;
    if !cached.iter().any(|secret| adopt::is_orphan(cluster, secret)) {
        return Ok(false);
    }
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    let mut secrets = context.secrets.get(&context.client, cluster, true).await?;
    secrets.extend(api.get_opt(&name::root_secret(&cluster.name_any())).await?);
    adopt_all(cluster, &[], secrets, context).await
}

/// Sets the owner reference, unless the object has changed since it was read. Returns false if `owner` is `None`.
async fn set_owner<K: NamespacedObject>(
    object: &K,
    owner: Option<OwnerReference>,
    context: &Context,
) -> kube::Result<bool> {
    let Some(owner) = owner else { return Ok(false) };
    let metadata = json!({"ownerReferences": [owner], "resourceVersion": object.meta().resource_version});
    tracing::info!(kind = %K::kind(&()), name = object.name_any(), namespace = object.namespace(), "adopting an orphaned object");
    act::ignore_gone(act::patch_metadata(&context.client, object, metadata).await)?;
    Ok(true)
}
