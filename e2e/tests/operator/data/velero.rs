//! Exports a namespace, deletes it, and creates it again as Velero does: without status, uids and owners.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use quorate_e2e::kubernetes::Kubernetes;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, items, one_shot_schedule, text};
use crate::support::store;

/// Kinds in restore order. Pods come before the resources that own them, and a cluster comes before its members.
const KINDS: [&str; 10] = [
    "persistentvolumeclaims",
    "secrets",
    "pods",
    "deployments",
    "etcdbackups",
    "etcdbackupschedules",
    "etcdclusters",
    "etcdmembers",
    "poddisruptionbudgets",
    "services",
];
const SAVED_STATE: &str = "quorate.io/saved-state";
const CLUSTER: &str = "etcdclusters/sample";
const SCHEDULE: &str = "etcdbackupschedules/nightly";

/// Objects of a namespace, each with the plural of its kind.
struct Export(Vec<(&'static str, Value)>);

impl Export {
    async fn capture(namespace: Namespace<'_>) -> Export {
        // The operator copies a backup's status to the annotation just after it has written the status.
        let is_saved =
            |backup: &Value| text(&backup["metadata"]["annotations"][SAVED_STATE]).contains(r#""phase":"Completed""#);
        namespace.until("the saved state of all backups", "etcdbackups", |list| items(list).iter().all(is_saved)).await;
        let mut objects = Vec::new();
        for plural in KINDS {
            let list = namespace.get(plural).await;
            let has_finished = |object: &Value| plural == "pods" && object["status"]["phase"] != "Running";
            let kept = items(&list).iter().filter(|object| !has_finished(object));
            objects.extend(kept.map(|object| (plural, portable(object.clone()))));
        }
        Export(objects)
    }

    /// Makes the objects appear to come from another Kubernetes cluster, which the operator identifies by the UID of
    /// `kube-system`.
    fn pretend_another_origin(&mut self) {
        let pointer = format!("/metadata/annotations/{}", SAVED_STATE.replace('/', "~1"));
        for saved in self.0.iter_mut().filter_map(|(_, object)| object.pointer_mut(&pointer)) {
            let mut state: Value = serde_json::from_str(text(saved)).unwrap();
            assert!(state["site"].is_string(), "{state}");
            state["site"] = json!("00000000-0000-4000-8000-000000000000");
            *saved = json!(state.to_string());
        }
    }

    /// Deletes the namespace but not its PVs, and creates it again from the export.
    async fn replace(self, namespace: Namespace<'_>) {
        let api = namespace.kubernetes.api();
        let names = self.0.iter().filter_map(|(_, object)| object["spec"]["volumeName"].as_str());
        let volumes: Vec<String> = names.map(|name| format!("/api/v1/persistentvolumes/{name}")).collect();
        let change_volumes = async |spec: Value| {
            for volume in &volumes {
                api.expect(Method::PATCH, volume, Some(&json!({"spec": spec}))).await.unwrap();
            }
        };
        change_volumes(json!({"persistentVolumeReclaimPolicy": "Retain"})).await;
        namespace.remove().await;
        for volume in &volumes {
            api.until("a released volume", CONVERGE_TIMEOUT, volume, |found| found["status"]["phase"] == "Released")
                .await
                .unwrap();
        }
        change_volumes(json!({"claimRef": {"uid": null, "resourceVersion": null}})).await;

        Namespace::empty(namespace.kubernetes, namespace.name).await;
        for (plural, object) in &self.0 {
            // Velero skips an object that exists, such as a Service that the operator has just created.
            let (code, response) = api.call(Method::POST, &namespace.path(plural), Some(object)).await.unwrap();
            assert!(matches!(code, 201 | 409), "{object}: {code} {response}");
        }
    }
}

/// Removes the fields that are specific to the source Kubernetes cluster.
fn portable(mut object: Value) -> Value {
    let mut remove = |pointer: &str, fields: &[&str]| {
        if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
            map.retain(|field, _| !fields.contains(&field.as_str()));
        }
    };
    remove("", &["status"]);
    remove("/metadata", &["uid", "resourceVersion", "creationTimestamp", "ownerReferences", "managedFields"]);
    remove("/metadata/annotations", &["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"]);
    remove("/spec", &["nodeName", "clusterIPs"]);
    if object["spec"]["clusterIP"].as_str().is_some_and(|address| address != "None") {
        object["spec"]["clusterIP"].take();
    }
    object
}

/// Waits until all objects of the cluster `sample` have an owner that exists.
pub async fn until_all_have_owners(namespace: Namespace<'_>) {
    let mut owners = vec![namespace.get(CLUSTER).await];
    owners.extend_from_slice(items(&namespace.get("etcdmembers").await));
    let is_owned = |object: &Value| {
        let uid = &object["metadata"]["ownerReferences"][0]["uid"];
        owners.iter().any(|owner| owner["metadata"]["uid"] == *uid)
    };
    for plural in ["etcdmembers", "pods", "services", "poddisruptionbudgets", "secrets"] {
        let selected = format!("{plural}?labelSelector=quorate.io%2Fcluster%3Dsample");
        let are_owned = |list: &Value| !items(list).is_empty() && items(list).iter().all(is_owned);
        namespace.until(&format!("owners of all {plural}"), &selected, are_owned).await;
    }
}

/// Waits until all backups of a namespace have completed, and returns their ids by their names.
async fn backups(namespace: Namespace<'_>) -> BTreeMap<String, String> {
    let are_complete = |list: &Value| items(list).iter().all(|backup| backup["status"]["phase"] == "Completed");
    let list = namespace.until("completed backups", "etcdbackups", are_complete).await;
    let pair = |backup: &Value| [&backup["metadata"]["name"], &backup["status"]["id"]].map(|id| text(id).to_owned());
    items(&list).iter().map(|backup| pair(backup).into()).collect()
}

async fn stored_backup_ids(namespace: Namespace<'_>) -> BTreeSet<String> {
    store::ids(namespace.kubernetes, &format!("{}/sample", namespace.name)).await
}

async fn until_recording(namespace: Namespace<'_>) {
    let records = |schedule: &Value| is_true(schedule, "BackedUp") && is_true(schedule, "Recording");
    namespace.until("the recorder", SCHEDULE, records).await;
}

pub async fn namespace_restore_keeps_data_and_backups(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "restored").await;
    let before = namespace.cluster("sample", json!({"replicas": 3})).await;
    namespace.put("sample", "a", "1").await;
    namespace
        .add("EtcdBackupSchedule", "nightly", one_shot_schedule(json!({"retention": {"keepLast": 3}, "recorder": {}})))
        .await;
    let first = namespace.last_success("nightly").await;
    for (key, backup) in [("b", "second"), ("c", "third")] {
        namespace.put("sample", key, "1").await;
        namespace.back_up_for("nightly", backup).await;
    }
    namespace.put("sample", "d", "1").await;
    until_recording(namespace).await;
    let taken = backups(namespace).await;
    let ids: BTreeSet<String> = taken.values().cloned().collect();
    assert_eq!((ids.len(), &stored_backup_ids(namespace).await), (3, &ids));

    Export::capture(namespace).await.replace(namespace).await;
    let after = namespace.ready(CLUSTER).await;
    assert_eq!(after["status"]["clusterId"], before["status"]["clusterId"]);
    assert_eq!(after["status"]["ready"], "3/3", "{after:#}");
    assert_eq!(namespace.contents("sample").await, "a 1 b 1 c 1 d 1");
    until_all_have_owners(namespace).await;
    until_recording(namespace).await;
    assert_eq!(backups(namespace).await, taken);
    assert_eq!(stored_backup_ids(namespace).await, ids);

    namespace.cluster("copy", json!({"bootstrap": {"restore": {"backupName": "second"}}})).await;
    assert_eq!(namespace.contents("copy").await, "a 1 b 1");

    // The schedule's retention policy must count the backups from before the namespace was restored. Taking one more
    // backup must delete only the oldest of them.
    let next = namespace.back_up_for("nightly", "fourth").await;
    let kept = [&taken["second"], &taken["third"], text(&next["status"]["id"])].map(str::to_owned);
    assert_eq!(stored_backup_ids(namespace).await, kept.into());
    let lacks_the_oldest = |list: &Value| items(list).iter().all(|backup| backup["metadata"]["name"] != first);
    namespace.until("the deletion of the oldest EtcdBackup", "etcdbackups", lacks_the_oldest).await;
}

/// A restored copy shares the original's cluster ID and backup prefix, but must not delete the original's backups.
pub async fn copy_in_other_kubernetes_cluster_keeps_source_backups(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "drill").await;
    namespace.cluster("sample", json!({})).await;
    namespace.put("sample", "a", "1").await;
    namespace.add("EtcdBackupSchedule", "nightly", one_shot_schedule(json!({"retention": {"keepLast": 1}}))).await;
    namespace.last_success("nightly").await;
    namespace.back_up("manual").await;
    let originals = stored_backup_ids(namespace).await;
    assert_eq!(originals.len(), 2, "{originals:?}");

    let mut export = Export::capture(namespace).await;
    export.pretend_another_origin();
    export.replace(namespace).await;
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.contents("sample").await, "a 1");
    backups(namespace).await;

    namespace.back_up_for("nightly", "drill").await;
    let manual = "etcdbackups/manual";
    namespace.patch_spec(manual, json!({"deletionPolicy": "Delete"})).await;
    namespace.ready(manual).await;
    namespace.delete(manual).await;
    let left = stored_backup_ids(namespace).await;
    assert!(left.is_superset(&originals), "{originals:?} were there, and {left:?} are left");
}
