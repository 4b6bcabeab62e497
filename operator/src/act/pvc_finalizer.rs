//! The operator's PVC finalizer. A deleted PVC keeps its data until the finalizer is removed.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

use super::objects::{ignore_not_found, patch_metadata};
use super::refusal::is_rejection;
use crate::crd::label;
use crate::desired::volume::has_finalizer;
use crate::observe::cache::Caches;

/// Adds the finalizer. Returns false if the PVC has been deleted, because Kubernetes refuses new finalizers then.
pub async fn add(client: &Client, pvc: &PersistentVolumeClaim) -> kube::Result<bool> {
    if has_finalizer(pvc) {
        return Ok(true);
    }
    let finalizers = pvc.finalizers().iter().map(String::as_str).chain([label::HELD]).collect();
    match set_finalizers(client, pvc, finalizers).await {
        Err(error) if is_rejection(&error) => Ok(false),
        result => result.map(|()| true),
    }
}

pub async fn remove(client: &Client, pvc: &PersistentVolumeClaim) -> kube::Result<()> {
    if !has_finalizer(pvc) {
        return Ok(());
    }
    let others = pvc.finalizers().iter().map(String::as_str).filter(|finalizer| *finalizer != label::HELD).collect();
    ignore_not_found(set_finalizers(client, pvc, others).await)
}

/// Removes the finalizer from PVCs whose EtcdMembers were deleted, usually along with their cluster or namespace.
pub async fn remove_from_orphans(client: &Client, caches: &Caches) {
    let protected: Vec<_> = caches.pvcs.state().into_iter().filter(|pvc| has_finalizer(pvc)).collect();
    if protected.is_empty() {
        return;
    }
    let key = |namespace: Option<String>, member: &str| (namespace, member.to_owned());
    let members = caches.members.state();
    let live = members.iter().filter(|member| member.meta().deletion_timestamp.is_none());
    let live: HashSet<_> = live.map(|member| key(member.namespace(), &member.name_any())).collect();
    for pvc in protected {
        let member = pvc.labels().get(label::MEMBER).map(String::as_str).unwrap_or_default();
        if live.contains(&key(pvc.namespace(), member)) {
            continue;
        }
        if let Err(error) = remove(client, &pvc).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                claim = pvc.name_any(),
                namespace = pvc.namespace(),
                error,
                "failed to remove the finalizer from a PVC; will retry"
            );
        }
    }
}

/// Replaces all finalizers. The resource version guards against dropping a finalizer that was added concurrently.
async fn set_finalizers(client: &Client, pvc: &PersistentVolumeClaim, finalizers: Vec<&str>) -> kube::Result<()> {
    patch_metadata(client, pvc, json!({"finalizers": finalizers, "resourceVersion": pvc.resource_version()})).await
}
