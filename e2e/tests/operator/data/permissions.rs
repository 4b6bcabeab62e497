//! The operator must not mistake wrong file permissions for data loss.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use quorate_e2e::kubernetes::Kubernetes;
use quorate_e2e::kubernetes::api::is_true;
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, items, text};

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
    // By default, a server that has lost data rejoins as a new member on its own. With this flag it exits, and the
    // operator decides.
    let etcd = json!({"extraArgs": ["--on-data-loss=stop"]});
    let cluster = namespace.cluster("sample", json!({"replicas": 3, "etcd": etcd})).await;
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

    std::fs::rename(&wal_dir, wal_dir.with_file_name("moved-away")).unwrap();
    namespace.delete(&pod).await;
    namespace.until("another member", CLUSTER, |cluster| !is_listed(cluster) && is_true(cluster, "Ready")).await;
    assert_eq!(namespace.contents("sample").await, "greeting hello");
}
