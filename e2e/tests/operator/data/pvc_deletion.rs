//! Deletes the PVCs of running members. Kubernetes deletes the data once their pods terminate, so the operator must
//! first replicate it to new members.

use hyper::Method;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{OperatorEnv, bucket};
use serde_json::{Value, json};

use crate::support::etcdctl::etcdctl_in;
use crate::support::writer::Writer;

pub const PODS: &str = "pods?labelSelector=quorate.io%2Fcluster%3Dsample";

/// Deletes all PVCs of the cluster, as a user would by running the quickstart's cleanup step too early.
pub async fn delete_pvcs(env: &OperatorEnv) {
    let delete = ["delete", "persistentvolumeclaims", "--selector=quorate.io/cluster=sample", "--wait=false"];
    env.kubectl(&delete).await.unwrap().success().unwrap();
}

pub fn any_terminating(pods: &Value) -> bool {
    pods["items"].as_array().into_iter().flatten().any(|pod| !pod["metadata"]["deletionTimestamp"].is_null())
}

async fn put(env: &OperatorEnv, value: &str) {
    assert_eq!(etcdctl_in(env, "sample", &["put", "word", value]).await, "OK\n");
}

/// Waits until an object has one of these phases.
async fn until(env: &OperatorEnv, path: &str, phases: &[&str]) -> Value {
    let is_there = |object: &Value| object["status"]["phase"].as_str().is_some_and(|phase| phases.contains(&phase));
    env.kubernetes.api().until(phases[0], 3 * CONVERGE_TIMEOUT, &env.path(path), is_there).await.unwrap()
}

async fn apply(env: &OperatorEnv, kind: &str, name: &str, spec: Value) {
    let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    env.apply(&object.to_string()).await.unwrap();
}

async fn back_up(env: &OperatorEnv) {
    apply(env, "EtcdBackup", "good", json!({"clusterName": "sample", "store": bucket::store()})).await;
    until(env, "etcdbackups/good", &["Completed"]).await;
}

async fn restore(env: &OperatorEnv, name: &str) {
    let id = env.cluster("sample").await.unwrap()["status"]["clusterId"].clone();
    let spec = json!({"clusterName": "sample", "origin": {"backupName": "good"}, "confirm": id});
    apply(env, "EtcdRestore", name, spec).await;
}

/// Runs an in-place restore. The PVCs are deleted before the restore, and again while the old member stops.
async fn restore_under_deletions(env: &mut OperatorEnv) {
    put(env, "backed up").await;
    back_up(env).await;
    put(env, "written later").await;

    delete_pvcs(env).await;
    restore(env, "good").await;
    until(env, "etcdrestores/good", &["Restoring"]).await;
    // Finds the PVC of the old member. The PVC of the new member has an additional label.
    let all = env.path("persistentvolumeclaims?labelSelector=quorate.io%2Fcluster%3Dsample");
    let pvcs = env.kubernetes.api().expect(Method::GET, &all, None).await.unwrap();
    let is_old = |pvc: &&Value| {
        let metadata = &pvc["metadata"];
        metadata["deletionTimestamp"].is_null() && metadata["labels"]["quorate.io/restore"].is_null()
    };
    let old = pvcs["items"].as_array().unwrap().iter().find(is_old).unwrap()["metadata"]["name"].as_str().unwrap();
    let pvc = env.path(&format!("persistentvolumeclaims/{old}"));
    let stops = |pods: &Value| {
        let runs = |pod: &Value| {
            old.ends_with(pod["metadata"]["name"].as_str().unwrap()) && pod["metadata"]["deletionTimestamp"].is_null()
        };
        pods["items"].as_array().is_some_and(|pods| !pods.iter().any(runs))
    };
    env.kubernetes
        .api()
        .until("the termination of the old pod", CONVERGE_TIMEOUT, &env.path(PODS), stops)
        .await
        .unwrap();
    let pv = env.kubernetes.api().expect(Method::GET, &pvc, None).await.unwrap()["spec"]["volumeName"].clone();
    delete_pvcs(env).await;
    let done = until(env, "etcdrestores/good", &["Completed"]).await;
    assert!(done["status"]["message"].as_str().unwrap().contains(old), "{done:#}");
    let kept = env.kubernetes.api().expect(Method::GET, &pvc, None).await.unwrap();
    assert_eq!((&kept["spec"]["volumeName"], &kept["metadata"]["deletionTimestamp"]), (&pv, &Value::Null));
    env.wait_running("sample", 1).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["get", "word"]).await, "word\nbacked up\n");
}

pub async fn deleting_pvcs_during_spec_changes_loses_no_acknowledged_write(env: &mut OperatorEnv) {
    env.apply(crate::SINGLE).await.unwrap();
    env.wait_running("sample", 1).await.unwrap();
    let writer = Writer::start(env).await;

    delete_pvcs(env).await;
    env.patch_spec("sample", json!({"etcd": {"snapshotCount": 5000}})).await.unwrap();
    env.wait_running("sample", 1).await.unwrap();

    // Deletes the PVC after the only pod has terminated and before the next one starts, when no pod uses it.
    env.patch_spec("sample", json!({"etcd": {"snapshotCount": 6000}})).await.unwrap();
    env.kubernetes
        .api()
        .until("the termination of the pod", CONVERGE_TIMEOUT, &env.path(PODS), any_terminating)
        .await
        .unwrap();
    delete_pvcs(env).await;
    env.wait_running("sample", 1).await.unwrap();

    // Deletes the PVCs again while the members are being replaced.
    env.patch_spec("sample", json!({"replicas": 2})).await.unwrap();
    env.wait_running("sample", 2).await.unwrap();
    delete_pvcs(env).await;
    let other = json!({"image": {"repository": "ghcr.io/quorate/quorate"}, "version": "3.7.3"});
    env.patch_spec("sample", other).await.unwrap();
    let grows = |status: &Value| status["voters"].as_i64() >= Some(3);
    env.until("sample", "replacement members", grows).await.unwrap();
    delete_pvcs(env).await;
    env.wait_running("sample", 2).await.unwrap();

    env.patch_spec("sample", json!({"replicas": 3})).await.unwrap();
    let three = env.wait_running("sample", 3).await.unwrap();
    // A user also deletes a pod, so the data of one member is deleted at once.
    delete_pvcs(env).await;
    let lost = three["status"]["members"][0]["name"].as_str().unwrap();
    env.kubectl(&["delete", "pod", lost, "--wait=false"]).await.unwrap().success().unwrap();
    env.wait_deleted(&env.path(&format!("etcdmembers/{lost}"))).await.unwrap();
    env.patch_spec("sample", json!({"replicas": 0})).await.unwrap();
    let is_hibernated = |status: &Value| {
        status["phase"] == "Hibernated"
            && status["message"].as_str().is_some_and(|text| text.contains("their PVCs are kept"))
    };
    env.until_within("sample", "hibernation", 2 * CONVERGE_TIMEOUT, is_hibernated).await.unwrap();
    env.patch_spec("sample", json!({"replicas": 3})).await.unwrap();

    env.wait_running("sample", 3).await.unwrap();
    env.patch_spec("sample", json!({"replicas": 5})).await.unwrap();
    let five = env.wait_running("sample", 5).await.unwrap();
    for member in &five["status"]["members"].as_array().unwrap()[..3] {
        let pvc = env.path(&format!("persistentvolumeclaims/data-{}", member["name"].as_str().unwrap()));
        env.kubernetes.api().expect(Method::DELETE, &pvc, None).await.unwrap();
    }
    env.patch_spec("sample", json!({"replicas": 1})).await.unwrap();
    env.wait_running("sample", 1).await.unwrap();

    let result = writer.check_history(env).await;
    assert!(result.writes > 500, "{result:?}");
    restore_under_deletions(env).await;
}

pub async fn deleting_pvcs_during_restore_keeps_either_old_or_restored_data(env: &mut OperatorEnv) {
    env.apply(&crate::SINGLE.replace("replicas: 1", "replicas: 3")).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    put(env, "backed up").await;
    back_up(env).await;
    restore(env, "first").await;
    until(env, "etcdrestores/first", &["Completed"]).await;
    // Replaces one member, so that not all members were created by the restore.
    let three = env.wait_running("sample", 3).await.unwrap();
    let replaced = three["status"]["members"][0]["name"].as_str().unwrap();
    let pvc = env.path(&format!("persistentvolumeclaims/data-{replaced}"));
    env.kubernetes.api().expect(Method::DELETE, &pvc, None).await.unwrap();
    env.wait_deleted(&env.path(&format!("etcdmembers/{replaced}"))).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    put(env, "written later").await;

    restore(env, "second").await;
    let is_retired = |member: &Value| member["spec"]["leaves"] == "Restored";
    let takes_over = |members: &Value| members["items"].as_array().is_some_and(|all| all.iter().any(is_retired));
    let members = env.path("etcdmembers");
    env.kubernetes.api().until("the second restoration", 2 * CONVERGE_TIMEOUT, &members, takes_over).await.unwrap();
    delete_pvcs(env).await;
    let done = until(env, "etcdrestores/second", &["Completed", "Failed"]).await;
    env.wait_running("sample", 3).await.unwrap();
    let expected = if done["status"]["phase"] == "Completed" { "word\nbacked up\n" } else { "word\nwritten later\n" };
    assert_eq!(etcdctl_in(env, "sample", &["get", "word"]).await, expected, "{done:#}");
}
