//! The operator reports why a member is down, and must not mistake wrong file permissions for data loss.

use std::fs::{File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;

use quorate_e2e::kubernetes::Kubernetes;
use quorate_e2e::kubernetes::api::is_true;
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, condition, items, single_member_spec, text};

const CLUSTER: &str = "etcdclusters/sample";

fn members(cluster: &Value) -> &[Value] {
    cluster["status"]["members"].as_array().map_or(&[], Vec::as_slice)
}

/// Panics if the operator has started to replace a member. `etcd_members` are the EtcdMembers from before.
async fn assert_same_members(namespace: Namespace<'_>, etcd_members: &Value) {
    let specs = |list: &Value| items(list).iter().map(|member| member["spec"].clone()).collect::<Vec<_>>();
    assert_eq!(specs(&namespace.get("etcdmembers").await), specs(etcd_members));
}

pub async fn member_is_replaced_on_data_loss_but_not_on_eacces(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "permissions").await;
    let cluster = namespace.cluster("sample", json!({"replicas": 3})).await;
    namespace.put("sample", "greeting", "hello").await;
    let etcd_members = namespace.get("etcdmembers").await;
    let name = text(&members(&cluster).iter().find(|member| member["role"] == "Follower").unwrap()["name"]);
    let (pod, pvc) = (format!("pods/{name}"), namespace.get(&format!("persistentvolumeclaims/data-{name}")).await);
    let wal_dir = kubernetes.node(1).volumes().join(text(&pvc["spec"]["volumeName"])).join("data/member/wal");
    let is_listed = |cluster: &Value| members(cluster).iter().any(|member| member["name"] == name);
    let serves_again = async || {
        namespace.until("a ready pod", &pod, |pod| is_true(pod, "Ready")).await;
        namespace.ready(CLUSTER).await;
        assert_same_members(namespace, &etcd_members).await;
    };

    let usual = std::fs::metadata(&wal_dir).unwrap().permissions();
    std::fs::set_permissions(&wal_dir, Permissions::from_mode(0o000)).unwrap();
    namespace.delete(&pod).await;
    let names_the_error = |cluster: &Value| {
        assert!(is_listed(cluster), "{name} was replaced: {cluster:#}");
        cluster["status"].to_string().contains("Permission denied")
    };
    namespace.until("a message about the permissions", CLUSTER, names_the_error).await;
    assert_same_members(namespace, &etcd_members).await;
    let has_restarted = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].as_i64() >= Some(1);
    namespace.until("another attempt", &pod, has_restarted).await;
    std::fs::set_permissions(&wal_dir, usual).unwrap();
    serves_again().await;

    // The permissions are fixed, but the old "Permission denied" error stays in the container's `lastState`, even while
    // the pod terminates. The operator must not replace the member because of this stale error.
    let corrected = namespace.get(&pod).await;
    let last = &corrected["status"]["containerStatuses"][0]["lastState"];
    assert!(text(&last["terminated"]["message"]).contains("Permission denied"), "{corrected:#}");
    namespace.delete(&pod).await;
    serves_again().await;

    // Neither the server nor the operator may replace the member while repairs are disabled.
    namespace.patch_spec(CLUSTER, json!({"repair": {"auto": "Disabled"}})).await;
    corrupt_wal(&wal_dir);
    namespace.delete(&pod).await;
    let is_corrupt = |cluster: &Value| condition(cluster, "DataIntact")["reason"] == "Corrupt";
    let cluster = namespace.until("a report of the corruption", CLUSTER, is_corrupt).await;
    assert!(text(&cluster["status"]["message"]).contains("spec.repair.auto is Disabled"), "{cluster:#}");
    namespace.warning("sample", |event| event["reason"] == "DataCorrupt").await;
    namespace.until("another attempt", &pod, has_restarted).await;
    assert_same_members(namespace, &etcd_members).await;

    namespace.patch_spec(CLUSTER, json!({"repair": {"auto": "All"}})).await;
    let is_replaced = |cluster: &Value| !is_listed(cluster) && is_true(cluster, "Ready");
    let cluster = namespace.until("another member", CLUSTER, is_replaced).await;
    assert!(is_true(&cluster, "DataIntact"), "{cluster:#}");
    for record in ["lastCorruption", "lastReplacement"] {
        assert_eq!(cluster["status"][record]["member"], name, "{cluster:#}");
    }
    assert!(wal_dir.exists(), "the corrupt member's PV must be kept");
    assert_eq!(namespace.contents("sample").await, "greeting hello");
}

/// Overwrites a part of the WAL that has been synced.
fn corrupt_wal(dir: &Path) {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let segment = files.filter(|path| path.extension().is_some_and(|extension| extension == "wal")).max().unwrap();
    File::options().write(true).open(segment).unwrap().write_all_at(&[0xa5; 64], 200).unwrap();
}

pub async fn oom_kill_is_reported_as_such(kubernetes: &Kubernetes) {
    let namespace = Namespace::empty(kubernetes, "memory").await;
    namespace
        .add("EtcdCluster", "sample", single_member_spec(json!({"resources": {"limits": {"memory": "8Mi"}}})))
        .await;
    let names_the_limit = |cluster: &Value| {
        text(&cluster["status"]["message"]).contains("OOMKilled: container etcd ran out of memory at its limit of 8Mi")
    };
    namespace.until("a message about the memory", CLUSTER, names_the_limit).await;
    namespace.warning("sample", |event| event["reason"] == "OOMKilled").await;

    // The member has never served, so its PVC must not keep the corrected manifest from starting.
    namespace.delete(CLUSTER).await;
    namespace.cluster("sample", json!({})).await;
}
