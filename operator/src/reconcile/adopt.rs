//! Adopts orphaned objects and restores a cluster's saved status, as planned by [`crate::plan::recovery::adopt`].

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use serde_json::json;

use super::saved::{recall, save};
use super::{AFTER_STEP, Context, WAITING, fresh, write_status};
use crate::act::{self, Objects};
use crate::crd::condition::Reason;
use crate::crd::status::EtcdClusterStatus;
use crate::crd::{EtcdCluster, EtcdMember};
use crate::desired::{member, name};
use crate::observe::cache;
use crate::observe::saved::{self, Saved};
use crate::plan::recovery::adopt::{self, Restored, Return};
use crate::{events, status};

/// Returns a requeue delay if the reconcile must stop here, because objects were adopted or are still missing.
pub(super) async fn run(cluster: &EtcdCluster, context: &Context) -> kube::Result<Option<Duration>> {
    let records = cache::of(&context.caches.members, cluster);
    // The cached cluster may lack the status that the last reconcile has written.
    if adopt::original(cluster).is_some()
        && let Some(cluster) = fresh(&context.client, cluster).await?
        && let Some(saved) = adopt::original(&cluster)
    {
        return resume(&cluster, &saved, &records, context).await.map(Some);
    }
    if cluster.spec.paused {
        return Ok(None);
    }
    let orphans = adopt::records(cluster, &records);
    if !orphans.is_empty() {
        adopt_records(cluster, &orphans, context).await?;
        return Ok(Some(AFTER_STEP));
    }
    // A new cluster must not adopt an earlier cluster's CA, whose key that cluster's users may have.
    if !records.iter().any(|record| member::is_own(cluster, record)) && cluster.spec.kept_volumes().is_none() {
        return Ok(None);
    }
    let caches = &context.caches;
    let adopted = [
        adopt_all(cluster, &records, cache::of(&caches.pods, cluster), context).await?,
        adopt_all(cluster, &records, cache::of(&caches.services, cluster), context).await?,
        adopt_all(cluster, &records, cache::of(&caches.budgets, cluster), context).await?,
        adopt_secrets(cluster, context).await?,
    ];
    Ok(adopted.contains(&true).then_some(AFTER_STEP))
}

async fn resume(
    cluster: &EtcdCluster,
    saved: &Saved,
    records: &[EtcdMember],
    context: &Context,
) -> kube::Result<Duration> {
    let (namespace, now) = (cluster.namespace().unwrap_or_default(), Timestamp::now());
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
    let has_client_secret = secrets.get_opt(&name::client_secret(&cluster.name_any())).await?.is_some();
    let claims = cache::of(&context.caches.volumes, cluster);
    let status = match adopt::resume(cluster, saved, &Restored { records, claims: &claims, has_client_secret, now }) {
        Return::Wait(message) => status::of_wait(cluster, Reason::Restoring, &message, now),
        Return::Resume(missing) => {
            for record in &missing {
                act::ensure(&context.client, &namespace, record).await?;
            }
            adopt_records(cluster, &adopt::records(cluster, records), context).await?;
            let restored = EtcdCluster { status: recall::<EtcdClusterStatus>(cluster), ..cluster.clone() };
            status::of_wait(&restored, Reason::Restoring, "the restored members are starting", now)
        }
    };
    write_status(&context.client, cluster, cluster.status.as_ref(), &status).await?;
    Ok(WAITING)
}

async fn adopt_records(cluster: &EtcdCluster, orphans: &[&EtcdMember], context: &Context) -> kube::Result<()> {
    if orphans.is_empty() {
        return Ok(());
    }
    if Saved::of(cluster).is_none() {
        // The members' origin is unknown, so treat the cluster as a possible copy.
        let saved = Saved::new(cluster, &cluster.status.clone().unwrap_or_default(), context.site().await?);
        save(context, cluster, &Saved { branch: Some(saved::new_branch(cluster)), ..saved }).await?;
    }
    for record in orphans {
        set_owner(*record, member::owner(cluster), context).await?;
    }
    let names: Vec<String> = orphans.iter().map(|record| record.name_any()).collect();
    let note = format!("adopted the EtcdMembers {}, which had no owner", names.join(", "));
    context.events.publish(cluster, vec![events::event(EventType::Normal, "Adopted", "Adopt", &note, None)]).await;
    Ok(())
}

/// Returns whether any object was adopted.
async fn adopt_all<K: Objects>(
    cluster: &EtcdCluster,
    records: &[EtcdMember],
    objects: Vec<K>,
    context: &Context,
) -> kube::Result<bool> {
    let mut has_adopted = false;
    for object in &objects {
        has_adopted |= set_owner(object, adopt::owner(cluster, records, object), context).await?;
    }
    Ok(has_adopted)
}

async fn adopt_secrets(cluster: &EtcdCluster, context: &Context) -> kube::Result<bool> {
    let cached = context.secrets.of(&context.client, cluster, false).await?;
    if !cached.iter().any(|secret| adopt::is_orphan(cluster, secret)) {
        return Ok(false);
    }
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    let mut secrets = context.secrets.of(&context.client, cluster, true).await?;
    secrets.extend(api.get_opt(&name::root_secret(&cluster.name_any())).await?);
    adopt_all(cluster, &[], secrets, context).await
}

/// Sets the owner reference, unless the object has changed since it was read. Returns false if `owner` is `None`.
async fn set_owner<K: Objects>(object: &K, owner: Option<OwnerReference>, context: &Context) -> kube::Result<bool> {
    let Some(owner) = owner else { return Ok(false) };
    let api: Api<K> = Api::namespaced(context.client.clone(), &object.namespace().unwrap_or_default());
    let patch = json!({"metadata": {"ownerReferences": [owner], "resourceVersion": object.meta().resource_version}});
    tracing::info!(kind = %K::kind(&()), name = object.name_any(), namespace = object.namespace(), "adopting an orphaned object");
    act::gone(api.patch_metadata(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await)?;
    Ok(true)
}
