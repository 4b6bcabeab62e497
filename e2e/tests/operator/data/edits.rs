//! Changes a running cluster's storage and resources by editing its spec.

use quorate_e2e::kubernetes::OperatorEnv;
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, items, text};
use crate::support::writer::Writer;

pub async fn new_storage_class_and_size_lose_no_write_although_operator_is_killed(env: &mut OperatorEnv) {
    let storage = json!({"size": "1Gi", "storageClassName": "local", "reclaim": {"onReplace": "Delete"}});
    Namespace::of(env).cluster("sample", json!({"replicas": 3, "storage": storage})).await;
    let writer = Writer::start(env).await;
    let storage = json!({"size": "900Mi", "storageClassName": "local-second"});
    env.patch_spec("sample", json!({"storage": storage, "inheritedMetadata": {"labels": {"team": "a"}}}))
        .await
        .unwrap();
    // Each step has its own message.
    let mut message = Value::Null;
    loop {
        let mut cluster = env.until("sample", "the next step", |status| status["message"] != message).await.unwrap();
        if cluster["status"]["phase"] == "Running" {
            break;
        }
        message = cluster["status"]["message"].take();
        env.kill().await.unwrap();
        env.launch().unwrap();
    }
    let is_new = |pvc: &Value| {
        pvc["spec"]["storageClassName"] == "local-second"
            && pvc["spec"]["resources"]["requests"]["storage"] == "900Mi"
            && pvc["metadata"]["labels"]["team"] == "a"
    };
    let namespace = Namespace::of(env);
    namespace.until("no old PVC", "persistentvolumeclaims", |list| items(list).iter().all(is_new)).await;
    assert_eq!(namespace.get("secrets/sample-client-tls").await["metadata"]["labels"]["team"], "a");
    env.wait_running("sample", 3).await.unwrap();
    writer.check_history(env).await;
}

pub async fn memory_is_resized_in_place_unless_qos_class_changes(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    let memory = |size: &str| json!({"resources": {"limits": {"memory": size}}, "resizeInPlace": true});
    let cluster = namespace.cluster("sample", memory("300Mi")).await;
    let pod = format!("pods/{}", text(&cluster["status"]["leader"]));
    let uid = namespace.get(&pod).await["metadata"]["uid"].take();

    namespace.patch_spec("etcdclusters/sample", memory("400Mi")).await;
    // The tests' kubelets have no cgroups for pods, so only the API server shows the resize.
    let is_resized = |pod: &Value| pod["spec"]["containers"][0]["resources"]["limits"]["memory"] == "400Mi";
    let resized = namespace.until("the new limit", &pod, is_resized).await;
    assert_eq!(
        (&resized["metadata"]["uid"], &resized["status"]["containerStatuses"][0]["restartCount"]),
        (&uid, &json!(0))
    );

    namespace.patch_spec("etcdclusters/sample", json!({"resources": null})).await;
    namespace.ready("etcdclusters/sample").await;
    assert_ne!(namespace.get(&pod).await["metadata"]["uid"], uid);
}
