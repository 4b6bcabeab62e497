//! Rolls a cluster from upstream etcd's image to Quorate's and back while clients write to it.

use hyper::Method;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Image, OperatorEnv};
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, condition, is_current, items, text};
use crate::support::writer::Writer;

const CLUSTER: &str = "etcdclusters/sample";

pub async fn takeover_with_return_to_etcd_loses_no_acknowledged_write(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    let image = Image::UpstreamEtcd.aliases().remove(0);
    let (repository, tag) = image.rsplit_once(':').unwrap();
    let etcd = json!({"repository": repository, "tag": tag, "pullPolicy": "Never"});
    let quorate = json!({"repository": null, "tag": null});
    // The short grace period shortens the preStop sleep of nine restarts.
    let spec = json!({"image": etcd, "storage": {"size": "1Gi"}, "podTemplate": {"terminationGracePeriodSeconds": 5}});
    namespace.add("EtcdCluster", "sample", spec).await;
    annotate(namespace, "quorate.io/takeover-from", repository).await;
    let members = wait_for_stage(namespace, "Etcd").await;

    let writer = Writer::start(env).await;
    for (image, stage) in [(&quorate, "ReadyToFinalize"), (&etcd, "Etcd")] {
        namespace.patch_spec(CLUSTER, json!({"image": image})).await;
        assert_eq!(wait_for_stage(namespace, stage).await, members);
    }

    // The second takeover uses the spec, which overrides the annotations.
    namespace.patch_spec(CLUSTER, json!({"takeover": {"from": repository}})).await;
    annotate(namespace, "quorate.io/takeover-from", "ignored").await;
    annotate(namespace, "quorate.io/takeover-finalize", "true").await;
    namespace.patch_spec(CLUSTER, json!({"image": quorate})).await;
    assert_eq!(wait_for_stage(namespace, "ReadyToFinalize").await, members);
    let pods = pod_uids(namespace).await;
    namespace.patch_spec(CLUSTER, json!({"takeover": {"finalize": true}})).await;
    assert_eq!(wait_for_stage(namespace, "Finalized").await, members);
    for unset in [json!({"finalize": false}), Value::Null] {
        let (path, patch) = (namespace.path(CLUSTER), json!({"spec": {"takeover": unset}}));
        let (code, body) = namespace.kubernetes.api().call(Method::PATCH, &path, Some(&patch)).await.unwrap();
        assert_eq!(code, 422, "{body:#}");
    }

    namespace.patch_spec(CLUSTER, json!({"image": etcd})).await;
    let is_refused = |cluster: &Value| condition(cluster, "Stalled")["reason"] == "VersionRefused";
    let refused = namespace.until("the refusal of etcd's image", CLUSTER, is_refused).await;
    assert!(text(&condition(&refused, "Stalled")["message"]).contains("the takeover is finalized"), "{refused:#}");
    let result = writer.check_history(env).await;
    assert!(result.writes > 100, "{result:?}");
    assert_eq!(pod_uids(namespace).await, pods);
}

async fn annotate(namespace: Namespace<'_>, key: &str, value: &str) {
    let patch = json!({"metadata": {"annotations": {key: value}}});
    namespace.kubernetes.api().expect(Method::PATCH, &namespace.path(CLUSTER), Some(&patch)).await.unwrap();
}

/// Waits until the cluster is ready in this stage of the takeover, and returns its member IDs.
async fn wait_for_stage(namespace: Namespace<'_>, stage: &str) -> Vec<Value> {
    let is_reached = |cluster: &Value| {
        is_current(cluster) && is_true(cluster, "Ready") && condition(cluster, "Takeover")["reason"] == stage
    };
    let cluster = namespace.until(&format!("the stage {stage}"), CLUSTER, is_reached).await;
    cluster["status"]["members"].as_array().unwrap().iter().map(|member| member["id"].clone()).collect()
}

async fn pod_uids(namespace: Namespace<'_>) -> Vec<Value> {
    items(&namespace.get("pods").await).iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
}
