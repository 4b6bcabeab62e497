//! Reports resources that can't be decoded, each in its own status.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use super::Context;
use crate::crd::GROUP;
use crate::crd::condition::{READY, Reason, STALLED};
use crate::observe::decode::Undecodable;
use crate::plan::readiness::{self, Readiness};
use crate::{act, events};

pub async fn report(context: &Context) {
    let all = context.caches.faults.undecodable();
    context.metrics.set_undecodable(all.len());
    // Skip built-in kinds, whose status isn't the operator's to write, and EtcdMembers, which have no status.
    for (kind, object) in all.iter().filter(|(kind, _)| kind.group == GROUP && kind.kind != "EtcdMember") {
        let Some(status) = status(&kind.kind, object, Timestamp::now()) else { continue };
        let (name, namespace) = (object.metadata.name.as_deref(), object.metadata.namespace.as_deref());
        match write(context, kind, object, status).await {
            Ok(()) => tracing::warn!(kind = kind.kind, name, namespace, "{}", object.message()),
            Err(error) => tracing::debug!(kind = kind.kind, name, namespace, "{}", act::format_error(&error)),
        }
    }
}

/// Returns a status patch that reports the decode error, or `None` if the status already reports it.
fn status(kind: &str, object: &Undecodable, now: Timestamp) -> Option<Value> {
    let (message, generation) = (object.message(), object.metadata.generation);
    let before: Vec<Condition> = serde_json::from_value(object.status["conditions"].clone()).unwrap_or_default();
    let why = (Reason::InvalidSpec.text(), message.as_str());
    let stalled = readiness::conditions(&before, Readiness::Stalled, why, generation, now);
    if stalled.iter().all(|condition| before.contains(condition)) {
        return None;
    }
    let others = before.into_iter().filter(|condition| ![READY, STALLED].contains(&condition.type_.as_str()));
    let mut status = json!({"observedGeneration": generation, "conditions": others.chain(stalled).collect::<Vec<_>>()});
    // Only clusters and schedules get the phase `Invalid`. The phase of an EtcdBackup or EtcdRestore records whether it
    // has run, so it must not be overwritten. Once it has finished, its message holds the result and is kept too.
    if matches!(kind, "EtcdCluster" | "EtcdBackupSchedule") {
        status["phase"] = json!("Invalid");
    }
    if !matches!(object.status["phase"].as_str(), Some("Completed" | "Failed")) {
        status["message"] = json!(message);
    }
    Some(status)
}

async fn write(context: &Context, kind: &ApiResource, object: &Undecodable, status: Value) -> kube::Result<()> {
    let metadata = &object.metadata;
    let api: Api<DynamicObject> =
        Api::namespaced_with(context.client.clone(), metadata.namespace.as_deref().unwrap_or_default(), kind);
    // The resource version guards against a concurrent fix by the user.
    let patch = json!({"metadata": {"resourceVersion": metadata.resource_version}, "status": status});
    api.patch_status(metadata.name.as_deref().unwrap_or_default(), &PatchParams::default(), &Patch::Merge(patch))
        .await?;
    let about = ObjectReference {
        api_version: Some(kind.api_version.clone()),
        kind: Some(kind.kind.clone()),
        name: metadata.name.clone(),
        namespace: metadata.namespace.clone(),
        uid: metadata.uid.clone(),
        ..ObjectReference::default()
    };
    let event = events::event(EventType::Warning, Reason::InvalidSpec.text(), "Observe", &object.message(), None);
    context.events.publish_for(&about, vec![event]).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decode_error_is_reported_once_and_keeps_completed_phase() {
        let mut object = Undecodable {
            metadata: Default::default(),
            status: json!({"phase": "Completed", "message": "done"}),
            field: "spec.worker".to_owned(),
            why: "too large".to_owned(),
        };
        let written = status("EtcdBackup", &object, Timestamp::now()).unwrap();
        assert!(written.get("phase").is_none() && written.get("message").is_none(), "{written}");
        assert_eq!(written["conditions"][1]["type"], STALLED);
        object.status = written;
        assert_eq!(status("EtcdBackup", &object, Timestamp::now()), None);
        object.status = Value::Null;
        assert_eq!(status("EtcdCluster", &object, Timestamp::now()).unwrap()["phase"], "Invalid");
    }
}
