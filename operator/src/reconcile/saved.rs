//! Writes the [saved state](crate::observe::saved) annotation, and reads the status of restored resources from it.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::api::Api;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::Context;
use crate::act::{self, NamespacedObject};
use crate::crd::label;
use crate::observe::saved::{self, Durable, SavedState};

impl Context {
    /// Returns the id of this Kubernetes cluster, or `None` if the operator may not read it.
    pub(super) async fn kubernetes_id(&self) -> kube::Result<Option<&str>> {
        let read = async || match Api::<Namespace>::all(self.client.clone()).get_metadata_opt("kube-system").await {
            Err(error) if act::is_rejection(&error) => Ok(None),
            found => found.map(|found| found?.metadata.uid),
        };
        Ok(self.kubernetes_id.get_or_try_init(read).await?.as_deref())
    }

    pub(super) async fn branch(&self, resource: &impl NamespacedObject) -> kube::Result<Option<String>> {
        Ok(saved::branch(resource, self.kubernetes_id().await?))
    }
}

/// Writes the status, and copies the fields that must survive a Kubernetes backup into the saved-state annotation.
pub(super) async fn write_and_save<K, S>(
    context: &Context,
    resource: &K,
    before: Option<&S>,
    status: &S,
) -> kube::Result<()>
where
    K: NamespacedObject + Durable,
    S: Serialize + PartialEq,
{
    super::write_status(&context.client, resource, before, status).await?;
    save(context, resource, &SavedState::new(resource, status, context.kubernetes_id().await?)).await
}

/// Writes the saved-state annotation, if it has changed.
pub(super) async fn save<K: NamespacedObject>(context: &Context, resource: &K, saved: &SavedState) -> kube::Result<()> {
    let (uid, value) = (resource.uid().unwrap_or_default(), json!(saved).to_string());
    if resource.annotations().get(label::SAVED) == Some(&value) {
        return Ok(());
    }
    // With the uid, Kubernetes refuses the patch for another resource of the same name.
    let metadata = json!({"uid": uid, "annotations": {label::SAVED: value}});
    match act::patch_metadata(&context.client, resource, metadata).await {
        // The operator may lack permission to patch the resource if its RBAC rules were hand-written for an earlier
        // release. Only warn, because the annotation is needed only to restore the resource from a Kubernetes backup.
        Err(error) if act::is_rejection(&error) => {
            if context.unwatched.is_due(&uid, label::SAVED, "") {
                let (name, namespace, why) = (resource.name_any(), resource.namespace(), act::format_error(&error));
                tracing::warn!(name, namespace, "this resource won't survive a Kubernetes backup: {why}");
                context.unwatched.record_applied(&uid, label::SAVED, String::new());
            }
            Ok(())
        }
        result => act::ignore_gone(result),
    }
}

/// Returns the saved status of the resource from which this one was restored.
pub(super) fn original_status<S: DeserializeOwned>(resource: &impl NamespacedObject) -> Option<S> {
    serde_json::from_value(SavedState::from_original(resource)?.status.into()).ok()
}
