//! A quorum on one node of several is reported and moved, and members then stay on distinct nodes.

use std::collections::BTreeSet;

use quorate_e2e::kubernetes::OperatorEnv;
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, condition, condition_fields, items, text};

fn members(status: &Value) -> &[Value] {
    status["members"].as_array().map_or(&[], Vec::as_slice)
}

fn nodes(status: &Value) -> BTreeSet<&str> {
    members(status).iter().filter_map(|member| member["node"].as_str()).collect()
}

async fn kubectl(env: &OperatorEnv, arguments: &[&str]) {
    env.kubectl(arguments).await.unwrap().success().unwrap();
}

/// Waits until the cluster is converged, and checks that each member has its own node.
async fn assert_spread(env: &mut OperatorEnv) -> Value {
    let cluster = env.wait_running("sample", 3).await.unwrap();
    assert_eq!(nodes(&cluster["status"]).len(), 3, "{cluster:#}");
    assert_eq!(condition(&cluster, "QuorumHealthy")["status"], "True", "{cluster:#}");
    cluster
}

#[tokio::test]
async fn members_get_and_keep_their_own_nodes() {
    let mut env = OperatorEnv::start(3).await.unwrap();
    kubectl(&env, &["cordon", "node-3"]).await;
    env.apply(crate::THREE).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    let (is_healthy, reason, _) = condition_fields(&cluster["status"], "QuorumHealthy");
    assert_eq!((is_healthy, reason), ("False", "QuorumOnOneNode"), "{cluster:#}");
    Namespace::of(&env).warning("sample", |event| event["reason"] == "QuorumOnOneNode").await;
    Namespace::of(&env).put("sample", "greeting", "hello").await;

    // The edit also saves the wait for the operator's next resync.
    kubectl(&env, &["uncordon", "node-3"]).await;
    env.patch_spec("sample", json!({"repair": {"memberUnreachableAfterSeconds": 10}})).await.unwrap();
    assert_spread(&mut env).await;

    env.patch_spec("sample", json!({"storage": {"storageClassName": "local-second"}})).await.unwrap();
    let cluster = assert_spread(&mut env).await;
    let pvcs = Namespace::of(&env).get("persistentvolumeclaims").await;
    assert_eq!(items(&pvcs).iter().filter(|pvc| pvc["spec"]["storageClassName"] == "local-second").count(), 3);

    let follower = members(&cluster["status"]).iter().find(|member| member["role"] == "Follower").unwrap();
    let (name, node) = (text(&follower["name"]), text(&follower["node"]));
    kubectl(&env, &["drain", node, "--pod-selector=quorate.io/cluster=sample", "--timeout=100s"]).await;
    let successor_waits = |status: &Value| {
        let waits = |member: &Value| member["name"] != name && text(&member["message"]).contains("add a node");
        members(status).iter().any(waits)
    };
    env.until("sample", "a successor that waits for a node", successor_waits).await.unwrap();
    kubectl(&env, &["uncordon", node]).await;
    assert_spread(&mut env).await;
    assert_eq!(Namespace::of(&env).contents("sample").await, "greeting hello");
}
