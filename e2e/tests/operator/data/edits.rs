//! Changes a running cluster's storage and resources by editing its spec.

use quorate_e2e::kubernetes::OperatorEnv;
use serde_json::{Value, json};

use crate::support::kills::kill_at_each_step;
use crate::support::namespace::{Namespace, items, text};

pub fn first_storage() -> Value {
    json!({"size": "1Gi", "storageClassName": "local", "reclaim": {"onReplace": "Delete"}})
}

/// Moves the three members of the cluster `sample` from [`first_storage`] to another.
pub async fn change_storage_class_and_size(env: &mut OperatorEnv) {
    let storage = json!({"size": "900Mi", "storageClassName": "local-second"});
    env.patch_spec("sample", json!({"storage": storage, "inheritedMetadata": {"labels": {"team": "a"}}}))
        .await
        .unwrap();
    kill_at_each_step(env).await;
    let is_new = |pvc: &Value| {
        pvc["spec"]["storageClassName"] == "local-second"
            && pvc["spec"]["resources"]["requests"]["storage"] == "900Mi"
            && pvc["metadata"]["labels"]["team"] == "a"
    };
    let namespace = Namespace::of(env);
    let has_moved = |list: &Value| items(list).iter().filter(|pvc| is_new(pvc)).count() == 3;
    let is_used = |pvc: &&Value| pvc["metadata"]["annotations"]["quorate.io/data-of"].is_string();
    let pvcs = namespace.until("the new PVCs", "persistentvolumeclaims", has_moved).await;
    assert!(items(&pvcs).iter().filter(is_used).all(is_new), "{pvcs:#}");
    assert_eq!(namespace.get("secrets/sample-peer-tls").await["metadata"]["labels"]["team"], "a");
    env.wait_running("sample", 3).await.unwrap();
}

pub async fn memory_is_resized_in_place_where_kubernetes_allows_it(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    let memory = |size: &str| json!({"resources": {"limits": {"memory": size}}, "resizeInPlace": true});
    let cluster = namespace.cluster("sample", memory("300Mi")).await;
    let pod = format!("pods/{}", text(&cluster["status"]["leader"]));
    let before = namespace.get(&pod).await;
    // The tests turn resizing off in kubelet 1.34. Kubernetes recognizes such a node by this field.
    let can_resize = before["status"]["containerStatuses"][0]["resources"].is_object();

    namespace.patch_spec("etcdclusters/sample", memory("400Mi")).await;
    namespace.ready("etcdclusters/sample").await;
    let resized = namespace.get(&pod).await;
    assert_eq!(resized["spec"]["containers"][0]["resources"]["limits"]["memory"], "400Mi");
    assert_eq!(resized["metadata"]["uid"] == before["metadata"]["uid"], can_resize);
    assert_eq!(resized["status"]["containerStatuses"][0]["restartCount"], 0);

    namespace.patch_spec("etcdclusters/sample", json!({"resources": null})).await;
    namespace.ready("etcdclusters/sample").await;
    assert_ne!(namespace.get(&pod).await["metadata"]["uid"], resized["metadata"]["uid"]);
}
