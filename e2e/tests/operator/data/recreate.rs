//! Deletes a cluster and recreates it from its retained PVCs or its backups.

use hyper::Method;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Kubernetes, bucket};
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, items, merged, single_member_spec, text};

const CLUSTER: &str = "etcdclusters/sample";
const VOLUMES: &str = "/api/v1/persistentvolumes";

pub async fn pvs_survive_cluster_deletion_but_not_namespace_deletion(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "volumes").await;
    let before = namespace.cluster("sample", json!({"replicas": 3})).await;
    namespace.put("sample", "greeting", "hello").await;
    namespace.delete(CLUSTER).await;

    let status = namespace.status("sample").await;
    assert!(status.contains("a new EtcdCluster sample starts from them"), "{status}");
    namespace.add("EtcdCluster", "sample", single_member_spec(json!({"replicas": 3}))).await;
    let is_back = |cluster: &Value| {
        assert!(!text(&cluster["status"]["message"]).contains("delete"), "{cluster:#}");
        is_true(cluster, "Ready")
    };
    let after = namespace.until("the same members", CLUSTER, is_back).await;
    assert_eq!(after["status"]["ready"], "3/3", "{after:#}");
    assert_eq!(before["status"]["clusterId"], after["status"]["clusterId"]);
    assert_eq!(namespace.contents("sample").await, "greeting hello");

    // Deleting the namespace must delete its PVs too. They could leak, because the pods terminate first, and the
    // operator normally protects a member's PV from deletion while no pod uses it.
    let ours = |list: &Value| {
        items(list).iter().filter(|volume| volume["spec"]["claimRef"]["namespace"] == namespace.name).count()
    };
    assert_eq!(ours(&kubernetes.api().expect(Method::GET, VOLUMES, None).await.unwrap()), 3);
    namespace.remove().await;
    let are_gone = |list: &Value| ours(list) == 0;
    kubernetes.api().until("the deletion of the namespace's PVs", CONVERGE_TIMEOUT, VOLUMES, are_gone).await.unwrap();
}

/// A cluster that is recreated without its PVCs starts empty, but writes its backups under the same object store prefix
/// as before. A restore from that prefix must make the user choose between the two clusters' backups.
pub async fn restore_from_shared_prefix_requires_selection(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "twice").await;
    namespace.cluster("sample", json!({})).await;
    namespace.put("sample", "greeting", "hello").await;
    let full = namespace.back_up("full").await;
    namespace.delete(CLUSTER).await;
    let delete = ["delete", "pvc", "--namespace", namespace.name, "--selector", "quorate.io/cluster=sample"];
    kubernetes.kubectl(&delete).await.unwrap().success().unwrap();
    namespace.cluster("sample", json!({})).await;
    assert_eq!(namespace.contents("sample").await, "");
    let empty = namespace.back_up("empty").await;

    let from = |more: Value| {
        let store = merged(bucket::store(), json!({"prefix": "twice/sample"}));
        json!({"bootstrap": {"restore": merged(json!({"store": store}), more)}})
    };
    namespace.add("EtcdCluster", "guessed", single_member_spec(from(json!({})))).await;
    let choices = [&full, &empty].map(|backup| [&backup["status"]["clusterId"], &backup["status"]["id"]].map(text));
    let lists_the_choices = |cluster: &Value| {
        assert!(cluster["status"]["clusterId"].is_null(), "a backup was restored: {cluster:#}");
        choices.as_flattened().iter().all(|id| text(&cluster["status"]["message"]).contains(id))
    };
    namespace.until("the choices", "etcdclusters/guessed", lists_the_choices).await;
    namespace.delete("etcdclusters/guessed").await;
    namespace.cluster("chosen", from(json!({"select": {"id": full["status"]["id"]}}))).await;
    assert_eq!(namespace.contents("chosen").await, "greeting hello");
}
