//! Restarts members and moves them to other nodes while users delete PVCs. No acknowledged write may be lost, and at
//! the end no member may use a deleted PVC. The status must never give advice that could lose data.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::Method;
use quorate_e2e::kubernetes::OperatorEnv;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::data::pvc_deletion::{PODS, any_terminating, delete_pvcs};
use crate::support::writer::Writer;

const CLUSTER: &str = "/apis/quorate.io/v1alpha1/namespaces/default/etcdclusters/sample";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the status of a cluster that has already served clients. Fails if the status reports that the cluster is
/// forming, or gives advice that could lose data.
fn watch(env: &OperatorEnv, cluster: &Value) -> JoinHandle<()> {
    let api = env.kubernetes.api().clone();
    // With a resource version, the API server responds from its cache, and with no earlier state.
    let path = format!("{CLUSTER}?resourceVersion={}", cluster["metadata"]["resourceVersion"].as_str().unwrap());
    tokio::spawn(async move {
        let mut messages = BTreeSet::new();
        loop {
            let status = api.expect(Method::GET, &path, None).await.unwrap()["status"].take();
            let (phase, message) = (status["phase"].as_str().unwrap(), status["message"].as_str().unwrap());
            if messages.insert(format!("{phase}: {message}")) {
                println!("{phase}: {message}");
            }
            let risks_data = ["backup", "consent", "delete this"].iter().any(|word| message.contains(word));
            assert!(phase != "Forming" && !risks_data, "{phase}: {message}");
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    })
}

async fn succeeds(env: &OperatorEnv, arguments: &[&str]) {
    env.kubernetes.kubectl(arguments).await.unwrap().success().unwrap();
}

async fn restart(env: &OperatorEnv) {
    let plugin = env.kubernetes.plugin(&env.kubernetes.kubeconfig()).unwrap();
    plugin.run(&["restart", "sample"]).await.unwrap().success().unwrap();
}

/// Waits until no PVC is being deleted and all members are ready.
async fn wait_converged(env: &mut OperatorEnv, replicas: usize) -> Value {
    let all_stay = |pvcs: &Value| {
        pvcs["items"].as_array().is_some_and(|all| all.iter().all(|one| one["metadata"]["deletionTimestamp"].is_null()))
    };
    env.kubernetes
        .api()
        .until("no terminating PVCs", 2 * CONVERGE_TIMEOUT, &env.path("persistentvolumeclaims"), all_stay)
        .await
        .unwrap();
    env.wait_running("sample", replicas).await.unwrap()
}

fn nodes(cluster: &Value) -> Vec<String> {
    let members = cluster["status"]["members"].as_array().unwrap();
    members.iter().map(|member| member["node"].as_str().unwrap().to_owned()).collect()
}

/// Moves members to another node, as docs/operator/operations.md describes: cordons the node and deletes the PVCs. Also
/// restarts all members, and deletes the PVCs of members that join meanwhile.
async fn move_and_restart(env: &mut OperatorEnv, replicas: usize) {
    let before = env.wait_running("sample", replicas).await.unwrap();
    let cordoned = nodes(&before).swap_remove(0);
    succeeds(env, &["cordon", &cordoned]).await;
    delete_pvcs(env).await;
    restart(env).await;
    let grows = |status: &Value| status["voters"].as_u64() > Some(replicas as u64);
    env.until("sample", "one member more", grows).await.unwrap();
    delete_pvcs(env).await;
    let after = wait_converged(env, replicas).await;
    assert!(!nodes(&after).contains(&cordoned), "{after:#}");
    succeeds(env, &["uncordon", &cordoned]).await;
}

/// Starts a rolling restart, and deletes the cluster's PVCs as soon as the first pod is terminating. This is the
/// riskiest moment, because Kubernetes protects a PVC only while a pod uses it.
async fn restart_between_pods(env: &mut OperatorEnv, replicas: usize) {
    restart(env).await;
    env.kubernetes
        .api()
        .until("the termination of a pod", CONVERGE_TIMEOUT, &env.path(PODS), any_terminating)
        .await
        .unwrap();
    delete_pvcs(env).await;
    wait_converged(env, replicas).await;
}

async fn check_missing_image(env: &mut OperatorEnv) {
    env.patch_spec("sample", json!({"image": {"repository": "quorate.test/nothere"}})).await.unwrap();
    let names_fix =
        |status: &Value| status["message"].as_str().is_some_and(|text| text.contains("correct the image (spec.image"));
    env.until("sample", "a message about the image", names_fix).await.unwrap();
    env.patch_spec("sample", json!({"image": {"repository": null}})).await.unwrap();
    env.wait_running("sample", 1).await.unwrap();
}

/// Forces a single member to a node that doesn't have its PV, and deletes its PVC. The member can't run there, but its
/// data must not be lost.
async fn schedule_away_from_pv(env: &mut OperatorEnv) {
    let here = nodes(&env.wait_running("sample", 1).await.unwrap()).swap_remove(0);
    let there = if here == "node-1" { "node-2" } else { "node-1" };
    let selector = json!({"podTemplate": {"nodeSelector": {"kubernetes.io/hostname": there}}});
    env.patch_spec("sample", selector).await.unwrap();
    let names_cause = |status: &Value| status["message"].as_str().is_some_and(|text| text.contains("kubectl uncordon"));
    env.until("sample", "a message about the node", names_cause).await.unwrap();
    let pvcs = env.kubernetes.api().expect(Method::GET, &env.path("persistentvolumeclaims"), None).await.unwrap();
    let pv = pvcs["items"][0]["spec"]["volumeName"].clone();
    delete_pvcs(env).await;
    env.patch_spec("sample", json!({"podTemplate": {"nodeSelector": null}})).await.unwrap();
    wait_converged(env, 1).await;
    let pvcs = env.kubernetes.api().expect(Method::GET, &env.path("persistentvolumeclaims"), None).await.unwrap();
    assert_eq!(pvcs["items"][0]["spec"]["volumeName"], pv);
}

#[tokio::test]
async fn moving_members_with_deleted_pvcs_loses_no_acknowledged_write() {
    let mut env = OperatorEnv::start(2).await.unwrap();
    env.kubernetes.apply(crate::SINGLE).await.unwrap();
    let cluster = env.wait_running("sample", 1).await.unwrap();
    let writer = Writer::start(&env).await;
    let watch = watch(&env, &cluster);

    check_missing_image(&mut env).await;
    schedule_away_from_pv(&mut env).await;
    move_and_restart(&mut env, 1).await;
    env.patch_spec("sample", json!({"replicas": 2})).await.unwrap();
    env.wait_running("sample", 2).await.unwrap();
    restart_between_pods(&mut env, 2).await;
    env.patch_spec("sample", json!({"replicas": 3})).await.unwrap();
    move_and_restart(&mut env, 3).await;

    assert!(!watch.is_finished(), "{:?}", watch.await);
    watch.abort();
    let result = writer.check_history(&env).await;
    assert!(result.writes > 500, "{result:?}");
}
