//! Tests the operator as a Kubernetes controller: API load when idle, drift correction and leader election.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hyper::Method;
use quorate_e2e::client::health;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{NetnsRuntime, OperatorEnv};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

const OPERATOR_PORT: u16 = 8080;
/// An operator with unfinished work reconciles at least every 5 s. An idle one does so once a minute.
const IDLE_AFTER: Duration = Duration::from_secs(15);

/// Sends a request to the operator at this port, and returns the status code and body.
async fn http_get(netns: &NetnsRuntime, port: u16, path: &'static str) -> (u16, String) {
    netns.run(health::get(([127, 0, 0, 1], port).into(), path)).await.unwrap().unwrap_or_default()
}

/// Returns the number of successful reconciles.
async fn reconcile_count(netns: &NetnsRuntime) -> u64 {
    let (code, text) = http_get(netns, OPERATOR_PORT, "/metrics").await;
    assert_eq!(code, 200);
    let line = text.lines().find(|line| line.starts_with("quorate_operator_reconciles_total{result=\"ok\"}"));
    line.unwrap_or_else(|| panic!("{text}")).rsplit(' ').next().unwrap().parse().unwrap()
}

/// Waits for the end of the reconciles that follow a change.
async fn wait_until_idle(netns: &NetnsRuntime) {
    let (mut count, mut since) = (0, Instant::now());
    wait::slowly_until("an idle operator", CONVERGE_TIMEOUT, async || {
        let now = reconcile_count(netns).await;
        if now != count {
            (count, since) = (now, Instant::now());
        }
        Ok(if since.elapsed() >= IDLE_AFTER { Check::Ready(()) } else { Check::Pending(format!("{now} reconciles")) })
    })
    .await
    .unwrap();
}

/// Waits for another reconcile.
async fn wait_for_reconcile(netns: &NetnsRuntime) {
    let before = reconcile_count(netns).await;
    wait::slowly_until("another reconcile", CONVERGE_TIMEOUT, async || {
        let now = reconcile_count(netns).await;
        Ok(if now > before { Check::Ready(()) } else { Check::Pending(format!("{now} reconciles")) })
    })
    .await
    .unwrap();
}

/// Returns the number of requests that the API server has counted, by verb and resource. Includes only resources that
/// the operator creates. Leases and watches are left out, because an idle operator uses them too.
async fn requests(env: &OperatorEnv) -> BTreeMap<String, u64> {
    let text = env.kubernetes.kubectl(&["get", "--raw", "/metrics"]).await.unwrap().success().unwrap();
    let kinds = [
        "etcdclusters",
        "etcdmembers",
        "pods",
        "services",
        "secrets",
        "persistentvolumeclaims",
        "poddisruptionbudgets",
    ];
    let mut counts = BTreeMap::new();
    for line in text.lines().filter(|line| line.starts_with("apiserver_request_total{")) {
        let label = |name: &str| {
            let at = line.find(&format!("{name}=\""))? + name.len() + 2;
            Some(line[at..].split('"').next().unwrap_or_default().to_owned())
        };
        let (verb, kind) = (label("verb").unwrap(), label("resource").unwrap());
        let subresource = label("subresource").unwrap_or_default();
        if kinds.contains(&kind.as_str()) && !["WATCH", "CONNECT"].contains(&verb.as_str()) {
            let count: f64 = line.rsplit(' ').next().unwrap().parse().unwrap();
            *counts.entry(format!("{verb} {kind}/{subresource}")).or_default() += count as u64;
        }
    }
    counts
}

/// Returns the number of requests that change an object.
fn writes(counts: &BTreeMap<String, u64>) -> u64 {
    let is_write = |name: &&String| !name.starts_with("GET") && !name.starts_with("LIST");
    counts.iter().filter(|(name, _)| is_write(name)).map(|(_, count)| count).sum()
}

#[tokio::test]
async fn idle_operator_writes_nothing_and_reverts_drift() {
    let mut env = OperatorEnv::start(1).await.unwrap();
    env.kubernetes.apply(crate::SINGLE).await.unwrap();
    env.wait_running("sample", 1).await.unwrap();

    // Selects the requests that only the operator makes, not kubelet or the controllers.
    let by_operator = |counts: &BTreeMap<String, u64>| -> BTreeMap<String, u64> {
        let is_ours = |name: &str| {
            // Ignore GETs, because the garbage collector sends them to look up owners.
            name.contains("etcdclusters") && !name.starts_with("GET")
                || name.contains("etcdmembers") && !name.starts_with("GET")
                || name.ends_with("secrets/")
                // Count only writes of Services and PDBs, because Kubernetes components list them periodically.
                || (name.starts_with("APPLY") || name.starts_with("POST"))
                    && (name.ends_with("services/") || name.ends_with("poddisruptionbudgets/"))
        };
        counts.iter().filter(|(name, _)| is_ours(name)).map(|(name, count)| (name.clone(), *count)).collect()
    };
    let netns = env.netns_runtime().unwrap();
    assert_eq!(http_get(&netns, OPERATOR_PORT, "/readyz").await, (200, "ok".to_owned()));
    wait_until_idle(&netns).await;
    let before = by_operator(&requests(&env).await);
    wait_for_reconcile(&netns).await;
    let after = by_operator(&requests(&env).await);
    assert_eq!(writes(&before), writes(&after), "{before:#?} {after:#?}");
    assert_eq!(before, after, "an idle reconcile must send no requests");

    for (path, field, edit) in [
        (
            "/api/v1/namespaces/default/services/sample-client",
            "/spec/ports/0/port",
            json!({"spec": {"ports": [{"name": "client", "port": 1}]}}),
        ),
        (
            "/apis/policy/v1/namespaces/default/poddisruptionbudgets/sample",
            "/spec/minAvailable",
            json!({"spec": {"minAvailable": 0}}),
        ),
    ] {
        let api = env.kubernetes.api();
        let object = api.expect(Method::GET, path, None).await.unwrap();
        let (uid, value) = (object["metadata"]["uid"].clone(), object.pointer(field).unwrap().clone());
        api.expect(Method::PATCH, path, Some(&edit)).await.unwrap();
        api.until("an edit undone", CONVERGE_TIMEOUT, path, |object| object.pointer(field) == Some(&value))
            .await
            .unwrap();
        api.expect(Method::DELETE, path, None).await.unwrap();
        let is_new =
            |object: &Value| object["metadata"]["uid"] != uid && object["metadata"]["deletionTimestamp"].is_null();
        api.until("the recreated object", CONVERGE_TIMEOUT, path, is_new).await.unwrap();
    }

    let events = env.kubernetes.kubectl(&["events", "--for", "etcdcluster/sample"]).await.unwrap().success().unwrap();
    for reason in ["Intend", "Record", "Disarm", "AsWanted"] {
        assert!(events.contains(reason), "{reason} in {events}");
    }
}

#[tokio::test]
async fn standby_replica_takes_over_when_leader_is_killed() {
    let mut env = OperatorEnv::start(1).await.unwrap();
    env.kill().await.unwrap();
    let netns = env.netns_runtime().unwrap();
    let first = env.replica("first", 8081).unwrap();
    until_leads(&netns, 8081).await;
    let second = env.replica("second", 8082).unwrap();
    wait::slowly_until("a replica that stands by", CONVERGE_TIMEOUT, async || {
        let (code, _) = http_get(&netns, 8082, "/readyz").await;
        Ok(if code == 200 { Check::Ready(()) } else { Check::Pending(code.to_string()) })
    })
    .await
    .unwrap();
    env.kubernetes.apply(crate::SINGLE).await.unwrap();
    env.wait_running("sample", 1).await.unwrap();
    assert!(!is_leader(&netns, 8082).await);

    first.kill().unwrap();
    until_leads(&netns, 8082).await;
    env.patch_spec("sample", json!({"replicas": 2})).await.unwrap();
    env.wait_running("sample", 2).await.unwrap();

    // On graceful shutdown the operator releases its Lease, so that a standby needn't wait for it to expire.
    assert!(second.terminate().await.unwrap().success());
    let lease = "/apis/coordination.k8s.io/v1/namespaces/default/leases/quorate-operator";
    let lease = env.kubernetes.api().expect(Method::GET, lease, None).await.unwrap();
    assert!(lease["spec"]["holderIdentity"].as_str().is_none_or(str::is_empty), "{lease:#}");
}

#[tokio::test]
async fn second_installation_leaves_cluster_alone_until_the_first_has_stopped() {
    let mut env = OperatorEnv::start(1).await.unwrap();
    env.kubernetes.apply(crate::SINGLE).await.unwrap();
    env.wait_running("sample", 1).await.unwrap();
    let (netns, _second) = (env.netns_runtime().unwrap(), env.replica("second", 8081).unwrap());
    until_leads(&netns, 8081).await;
    env.patch_spec("sample", json!({"replicas": 2})).await.unwrap();
    env.wait_running("sample", 2).await.unwrap();
    let has_acted = async || http_get(&netns, 8081, "/metrics").await.1.contains("quorate_operator_steps_total{");
    assert!(!has_acted().await);

    env.kill().await.unwrap();
    env.patch_spec("sample", json!({"replicas": 1})).await.unwrap();
    let cluster = env.wait_running("sample", 1).await.unwrap();
    assert_eq!(cluster["metadata"]["annotations"]["quorate.io/operator"], "default/quorate-operator");
    assert!(has_acted().await);
}

async fn is_leader(netns: &NetnsRuntime, port: u16) -> bool {
    http_get(netns, port, "/metrics").await.1.lines().any(|line| line == "quorate_operator_leads 1")
}

async fn until_leads(netns: &NetnsRuntime, port: u16) {
    wait::slowly_until("an elected leader", CONVERGE_TIMEOUT, async || {
        Ok(if is_leader(netns, port).await { Check::Ready(()) } else { Check::Pending("it stands by".to_owned()) })
    })
    .await
    .unwrap();
}
