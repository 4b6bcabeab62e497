//! Deletes a cluster and recreates it from its retained PVCs or its backups.

use hyper::Method;
use quorate_e2e::kubernetes::operated::LIMIT;
use quorate_e2e::kubernetes::{Kubernetes, bucket};
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, items, single, text, with};

const CLUSTER: &str = "etcdclusters/sample";
const VOLUMES: &str = "/api/v1/persistentvolumes";

pub async fn a_deleted_cluster_comes_back_with_its_data_and_a_deleted_namespace_leaves_no_volume(
    kubernetes: &Kubernetes,
) {
    let namespace = Namespace::create(kubernetes, "volumes").await;
    let before = namespace.cluster("sample", json!({"replicas": 3})).await;
    namespace.put("sample", "greeting", "hello").await;
    namespace.delete(CLUSTER).await;

    let told = namespace.status("sample").await;
    assert!(told.contains("bootstrap.volumes"), "{told}");
    let after = namespace.cluster("sample", json!({"replicas": 3, "bootstrap": {"volumes": {}}})).await;
    assert_eq!(after["status"]["ready"], "3/3", "{after:#}");
    assert_eq!(before["status"]["clusterId"], after["status"]["clusterId"]);
    assert_eq!(namespace.contents("sample").await, "greeting hello");

    // Deleting the namespace terminates the pods first, and the operator normally retains PVs that no pod uses. They
    // must not leak here.
    let ours = |list: &Value| {
        items(list).iter().filter(|volume| volume["spec"]["claimRef"]["namespace"] == namespace.name).count()
    };
    assert_eq!(ours(&kubernetes.api().expect(Method::GET, VOLUMES, None).await.unwrap()), 3);
    namespace.remove().await;
    let are_gone = |list: &Value| ours(list) == 0;
    kubernetes.api().until("the deletion of the namespace's PVs", LIMIT, VOLUMES, are_gone).await.unwrap();
}

/// Reapplying a manifest creates an empty cluster, whose backups share the deleted cluster's prefix.
pub async fn a_store_with_backups_of_two_clusters_is_restored_only_after_a_choice(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "twice").await;
    namespace.cluster("sample", json!({})).await;
    namespace.put("sample", "greeting", "hello").await;
    let full = namespace.back_up("full").await;
    namespace.delete(CLUSTER).await;
    namespace.cluster("sample", json!({})).await;
    let empty = namespace.back_up("empty").await;

    let from = |more: Value| {
        let store = with(bucket::store(), json!({"prefix": "twice/sample"}));
        json!({"bootstrap": {"restore": with(json!({"store": store}), more)}})
    };
    namespace.add("EtcdCluster", "guessed", single(from(json!({})))).await;
    let choices = [&full, &empty].map(|backup| [&backup["status"]["clusterId"], &backup["status"]["id"]].map(text));
    let lists_the_choices = |cluster: &Value| {
        assert!(cluster["status"]["clusterId"].is_null(), "a backup was restored: {cluster:#}");
        choices.as_flattened().iter().all(|id| text(&cluster["status"]["message"]).contains(id))
    };
    namespace.until("the choices", "etcdclusters/guessed", lists_the_choices).await;
    namespace.delete("etcdclusters/guessed").await;
    namespace.cluster("chosen", from(json!({"select": {"id": full["status"]["id"]}}))).await;
    assert_eq!(namespace.contents("chosen").await, "greeting hello");

    let names_the_remedy =
        |event: &Value| event["reason"] == "KeptVolumes" && text(&event["message"]).contains("bootstrap.volumes");
    namespace.warning("sample", names_the_remedy).await;
}
