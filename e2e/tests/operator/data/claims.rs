//! Deletes the PVCs of running members. Kubernetes deletes the data once their pods terminate, so the operator must
//! first replicate it to new members.

use hyper::Method;
use quorate_e2e::kubernetes::operated::LIMIT;
use quorate_e2e::kubernetes::{Operated, bucket};
use serde_json::{Value, json};

use crate::support::etcdctl::etcdctl;
use crate::support::writer::Writer;

pub const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
pub const PODS: &str = "/api/v1/namespaces/default/pods?labelSelector=quorate.io%2Fcluster%3Dsample";
const API: &str = "/apis/quorate.io/v1alpha1/namespaces/default";

/// Deletes all PVCs of the cluster. The quickstart's last step does the same, but after the cluster has been deleted.
pub async fn delete_claims(site: &Operated) {
    let delete = ["delete", "persistentvolumeclaims", "--selector=quorate.io/cluster=sample", "--wait=false"];
    site.kubernetes.kubectl(&delete).await.unwrap().success().unwrap();
}

pub fn ends(pods: &Value) -> bool {
    pods["items"].as_array().into_iter().flatten().any(|pod| !pod["metadata"]["deletionTimestamp"].is_null())
}

async fn put(site: &Operated, value: &str) {
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["put", "word", value]).await, "OK\n");
}

/// Waits until an object has one of these phases.
async fn until(site: &Operated, path: &str, phases: &[&str]) -> Value {
    let is_there = |object: &Value| object["status"]["phase"].as_str().is_some_and(|phase| phases.contains(&phase));
    site.kubernetes.api().until(phases[0], 3 * LIMIT, &format!("{API}/{path}"), is_there).await.unwrap()
}

async fn apply(site: &Operated, kind: &str, name: &str, spec: Value) {
    let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    site.kubernetes.apply(&object.to_string()).await.unwrap();
}

async fn back_up(site: &Operated) {
    apply(site, "EtcdBackup", "good", json!({"clusterName": "sample", "store": bucket::store()})).await;
    until(site, "etcdbackups/good", &["Completed"]).await;
}

async fn restore(site: &Operated, name: &str) {
    let id = site.cluster("sample").await.unwrap()["status"]["clusterId"].clone();
    let spec = json!({"clusterName": "sample", "origin": {"backupName": "good"}, "confirm": id});
    apply(site, "EtcdRestore", name, spec).await;
}

/// Runs an in-place restore. The PVCs are deleted before the restore, and again while the old member stops.
async fn restore_under_deletions(site: &mut Operated) {
    put(site, "backed up").await;
    back_up(site).await;
    put(site, "written later").await;

    delete_claims(site).await;
    restore(site, "good").await;
    until(site, "etcdrestores/good", &["Restoring"]).await;
    // Finds the PVC of the old member. The PVC of the new member has an additional label.
    let all = format!("{CLAIMS}?labelSelector=quorate.io%2Fcluster%3Dsample");
    let claims = site.kubernetes.api().expect(Method::GET, &all, None).await.unwrap();
    let is_old = |claim: &&Value| {
        let metadata = &claim["metadata"];
        metadata["deletionTimestamp"].is_null() && metadata["labels"]["quorate.io/restore"].is_null()
    };
    let old = claims["items"].as_array().unwrap().iter().find(is_old).unwrap()["metadata"]["name"].as_str().unwrap();
    let claim = format!("{CLAIMS}/{old}");
    let stops = |pods: &Value| {
        let runs = |pod: &Value| {
            old.ends_with(pod["metadata"]["name"].as_str().unwrap()) && pod["metadata"]["deletionTimestamp"].is_null()
        };
        pods["items"].as_array().is_some_and(|pods| !pods.iter().any(runs))
    };
    site.kubernetes.api().until("the termination of the old pod", LIMIT, PODS, stops).await.unwrap();
    let disk = site.kubernetes.api().expect(Method::GET, &claim, None).await.unwrap()["spec"]["volumeName"].clone();
    delete_claims(site).await;
    let done = until(site, "etcdrestores/good", &["Completed"]).await;
    assert!(done["status"]["message"].as_str().unwrap().contains(old), "{done:#}");
    let kept = site.kubernetes.api().expect(Method::GET, &claim, None).await.unwrap();
    assert_eq!((&kept["spec"]["volumeName"], &kept["metadata"]["deletionTimestamp"]), (&disk, &Value::Null));
    site.running("sample", 1).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["get", "word"]).await, "word\nbacked up\n");
}

#[tokio::test]
async fn deleting_pvcs_during_spec_changes_loses_no_acknowledged_write() {
    let mut site = Operated::with_images(1, &bucket::IMAGES).await.unwrap();
    site.kubernetes.apply(bucket::MANIFEST).await.unwrap();
    site.kubernetes.apply(crate::SINGLE).await.unwrap();
    site.running("sample", 1).await.unwrap();
    let writer = Writer::start(&site).await;

    delete_claims(&site).await;
    site.change("sample", json!({"etcd": {"snapshotCount": 5000}})).await.unwrap();
    site.running("sample", 1).await.unwrap();

    // Deletes the PVC after the only pod has terminated and before the next one starts, when no pod uses it.
    site.change("sample", json!({"etcd": {"snapshotCount": 6000}})).await.unwrap();
    site.kubernetes.api().until("the termination of the pod", LIMIT, PODS, ends).await.unwrap();
    delete_claims(&site).await;
    site.running("sample", 1).await.unwrap();

    // Deletes the PVCs again while the members are being replaced.
    site.change("sample", json!({"replicas": 2})).await.unwrap();
    site.running("sample", 2).await.unwrap();
    delete_claims(&site).await;
    let other = json!({"image": {"repository": "ghcr.io/quorate/quorate"}, "version": "3.7.3"});
    site.change("sample", other).await.unwrap();
    let grows = |status: &Value| status["voters"].as_i64() >= Some(3);
    site.until("sample", "replacement members", grows).await.unwrap();
    delete_claims(&site).await;
    site.running("sample", 2).await.unwrap();

    site.change("sample", json!({"replicas": 3})).await.unwrap();
    let three = site.running("sample", 3).await.unwrap();
    // A user also deletes a pod, so the data of one member is deleted at once.
    delete_claims(&site).await;
    let lost = three["status"]["members"][0]["name"].as_str().unwrap();
    site.kubernetes.kubectl(&["delete", "pod", lost, "--wait=false"]).await.unwrap().success().unwrap();
    site.gone(&format!("{API}/etcdmembers/{lost}")).await.unwrap();
    site.change("sample", json!({"replicas": 0})).await.unwrap();
    let sleeps = |status: &Value| {
        status["phase"] == "Hibernated"
            && status["message"].as_str().is_some_and(|text| text.contains("their PVCs are kept"))
    };
    site.until_within("sample", "hibernation", 2 * LIMIT, sleeps).await.unwrap();
    site.change("sample", json!({"replicas": 3})).await.unwrap();

    site.running("sample", 3).await.unwrap();
    site.change("sample", json!({"replicas": 5})).await.unwrap();
    let five = site.running("sample", 5).await.unwrap();
    for member in &five["status"]["members"].as_array().unwrap()[..3] {
        let claim = format!("{CLAIMS}/data-{}", member["name"].as_str().unwrap());
        site.kubernetes.api().expect(Method::DELETE, &claim, None).await.unwrap();
    }
    site.change("sample", json!({"replicas": 1})).await.unwrap();
    site.running("sample", 1).await.unwrap();

    let verdict = writer.verdict(&site).await;
    assert!(verdict.writes > 500, "{verdict:?}");
    restore_under_deletions(&mut site).await;
}

#[tokio::test]
async fn deleting_pvcs_during_restore_keeps_either_old_or_restored_data() {
    let mut site = Operated::with_images(1, &bucket::IMAGES).await.unwrap();
    site.kubernetes.apply(bucket::MANIFEST).await.unwrap();
    site.kubernetes.apply(&crate::SINGLE.replace("replicas: 1", "replicas: 3")).await.unwrap();
    site.running("sample", 3).await.unwrap();
    put(&site, "backed up").await;
    back_up(&site).await;
    restore(&site, "first").await;
    until(&site, "etcdrestores/first", &["Completed"]).await;
    // Replaces one member, so that not all members were created by the restore.
    let three = site.running("sample", 3).await.unwrap();
    let replaced = three["status"]["members"][0]["name"].as_str().unwrap();
    let claim = format!("{CLAIMS}/data-{replaced}");
    site.kubernetes.api().expect(Method::DELETE, &claim, None).await.unwrap();
    site.gone(&format!("{API}/etcdmembers/{replaced}")).await.unwrap();
    site.running("sample", 3).await.unwrap();
    put(&site, "written later").await;

    restore(&site, "second").await;
    let is_retired = |member: &Value| member["spec"]["leaves"] == "Restored";
    let takes_over = |members: &Value| members["items"].as_array().is_some_and(|all| all.iter().any(is_retired));
    let members = format!("{API}/etcdmembers");
    site.kubernetes.api().until("the second restoration", 2 * LIMIT, &members, takes_over).await.unwrap();
    delete_claims(&site).await;
    let done = until(&site, "etcdrestores/second", &["Completed", "Failed"]).await;
    site.running("sample", 3).await.unwrap();
    let expected = if done["status"]["phase"] == "Completed" { "word\nbacked up\n" } else { "word\nwritten later\n" };
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["get", "word"]).await, expected, "{done:#}");
}
