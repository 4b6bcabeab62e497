//! The operator's PVC finalizer. A deleted PVC keeps its data until the finalizer is removed.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

use super::refusal::is_refusal;
use crate::crd::label;
use crate::desired::volume::is_held;
use crate::observe::cache::Caches;

/// Adds the finalizer. Returns false if the PVC has been deleted, because Kubernetes refuses new finalizers then.
pub async fn hold(client: &Client, claim: &PersistentVolumeClaim) -> kube::Result<bool> {
    if is_held(claim) {
        return Ok(true);
    }
    let holders = claim.finalizers().iter().map(String::as_str).chain([label::HELD]).collect();
    match set(client, claim, holders).await {
        Err(error) if is_refusal(&error) => Ok(false),
        done => done.map(|()| true),
    }
}

pub async fn free(client: &Client, claim: &PersistentVolumeClaim) -> kube::Result<()> {
    if !is_held(claim) {
        return Ok(());
    }
    let others = claim.finalizers().iter().map(String::as_str).filter(|holder| *holder != label::HELD).collect();
    match set(client, claim, others).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        done => done,
    }
}

/// Removes the finalizer from PVCs whose EtcdMembers were deleted, usually along with their cluster or namespace.
pub async fn free_left(client: &Client, caches: &Caches) {
    let held: Vec<_> = caches.volumes.state().into_iter().filter(|claim| is_held(claim)).collect();
    if held.is_empty() {
        return;
    }
    let key = |namespace: Option<String>, member: &str| (namespace, member.to_owned());
    let members = caches.members.state();
    let staying = members.iter().filter(|member| member.meta().deletion_timestamp.is_none());
    let staying: HashSet<_> = staying.map(|member| key(member.namespace(), &member.name_any())).collect();
    for claim in held {
        let member = claim.labels().get(label::MEMBER).map(String::as_str).unwrap_or_default();
        if staying.contains(&key(claim.namespace(), member)) {
            continue;
        }
        if let Err(error) = free(client, &claim).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                claim = claim.name_any(),
                namespace = claim.namespace(),
                error,
                "failed to remove the finalizer from a PVC; will retry"
            );
        }
    }
}

/// Replaces all finalizers. The resource version guards against dropping a finalizer that was added concurrently.
async fn set(client: &Client, claim: &PersistentVolumeClaim, holders: Vec<&str>) -> kube::Result<()> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &claim.namespace().unwrap_or_default());
    let metadata = json!({"finalizers": holders, "resourceVersion": claim.resource_version()});
    let patch = Patch::Merge(json!({"metadata": metadata}));
    claims.patch_metadata(&claim.name_any(), &PatchParams::default(), &patch).await.map(drop)
}
