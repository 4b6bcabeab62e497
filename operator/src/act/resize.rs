//! Resizes a member's pod in place.

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use super::refusal::{format_error, is_rejection};
use crate::crd::label;
use crate::desired::pod::CONTAINER;

/// Changes the pod's resources, and then records its new `hash`. If Kubernetes refuses, as before release 1.33 or for
/// another QoS class, marks the pod so that it restarts instead.
pub async fn pod(
    client: &Client,
    namespace: &str,
    (name, uid): (&str, &str),
    resources: &ResourceRequirements,
    hash: &str,
) -> kube::Result<()> {
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let mut resources = json!(resources);
    resources["$patch"] = json!("replace");
    let patch =
        json!({"metadata": {"uid": uid}, "spec": {"containers": [{"name": CONTAINER, "resources": resources}]}});
    let annotations =
        match api.patch_subresource("resize", name, &PatchParams::default(), &Patch::Strategic(patch)).await {
            Ok(_) => json!({label::INTENT: hash, label::RESIZED_AT: jiff::Timestamp::now().to_string()}),
            Err(error) if is_rejection(&error) || matches!(&error, kube::Error::Api(status) if status.code == 404) => {
                tracing::info!(pod = name, namespace, "restarting instead of resizing: {}", format_error(&error));
                json!({label::RESIZABLE: "refused"})
            }
            Err(error) => return Err(error),
        };
    let metadata = Patch::Merge(json!({"metadata": {"uid": uid, "annotations": annotations}}));
    api.patch_metadata(name, &PatchParams::default(), &metadata).await.map(drop)
}
