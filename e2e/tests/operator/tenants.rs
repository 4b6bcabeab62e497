//! Checks `spec.policy` of an `EtcdCluster`, and the `EtcdRestore` that brings one prefix back.

use hyper::Method;
use quorate_e2e::kubernetes::Kubernetes;
use serde_json::{Value, json};

use crate::support::etcdctl::{self, etcdctl};
use crate::support::namespace::{Namespace, condition, is_current, text};

const CLUSTER: &str = "etcdclusters/sample";
const RESTORE: &str = "etcdrestores/back";

pub async fn policy_and_undo_apply_without_restart(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "tenants").await;
    let cluster = namespace.cluster("sample", json!({})).await;
    assert!(condition(&cluster, "PolicyReady").is_null(), "{cluster:#}");
    let path = format!("pods/{}", text(&cluster["status"]["members"][0]["name"]));
    let pod = namespace.get(&path).await;
    policy_changes_only_declared_rules(namespace, &pod).await;
    undo_writes_after_confirmation(namespace).await;
    assert_eq!(namespace.get(&path).await["metadata"]["uid"], pod["metadata"]["uid"]);
}

async fn policy_changes_only_declared_rules(namespace: Namespace<'_>, pod: &Value) {
    let (kubernetes, member) = (namespace.kubernetes, text(&pod["metadata"]["name"]));
    let plugin = kubernetes.plugin(&kubernetes.kubeconfig()).unwrap();
    let ctl = async |arguments: &[&str]| {
        let arguments = [&["--namespace", namespace.name, "ctl", "sample"], arguments].concat();
        plugin.run(&arguments).await.unwrap().success().unwrap()
    };
    let until_reason = async |reason: &str| {
        let has_reason = |found: &Value| is_current(found) && condition(found, "PolicyReady")["reason"] == reason;
        namespace.until(reason, CLUSTER, has_reason).await
    };
    ctl(&["quota", "set", "manual/", "--max-keys=7"]).await;
    let policy = json!({
        "quotas": [{"prefix": "small/", "maxKeys": 1, "maxBytes": "1Mi"}],
        "userLimits": [{"user": "batch", "writesPerSecond": 5}],
        "leaderPriorities": [{"zone": "main", "priority": 4321}],
    });
    namespace.patch_spec(CLUSTER, json!({"policy": policy})).await;

    // A node without a zone holds back neither the other rules nor the cluster.
    until_reason("ZoneUnknown").await;
    namespace.warning("sample", |event| event["reason"] == "ZoneUnknown").await;
    namespace.ready(CLUSTER).await;
    namespace.put("sample", "small/a", "1").await;
    let refused = etcdctl::run(kubernetes, "sample", namespace.name, &["put", "small/b", "2"]).await;
    assert!(refused.stderr.contains("database space exceeded"), "{refused:?}");
    assert!(ctl(&["limit", "list"]).await.contains("batch"));

    let node = format!("/api/v1/nodes/{}", text(&pod["spec"]["nodeName"]));
    let zone = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "main"}}});
    kubernetes.api().expect(Method::PATCH, &node, Some(&zone)).await.unwrap();
    let cluster = until_reason("PolicyAsDeclared").await;
    assert_eq!(cluster["spec"]["policy"], policy);
    assert_eq!(cluster["status"]["policy"]["leaderPriorities"], json!({member: 4321}));
    assert!(ctl(&["leader-priority", "list"]).await.contains("4321"));

    namespace.patch_spec(CLUSTER, json!({"policy": null})).await;
    let is_unmanaged = |found: &Value| found["status"]["policy"].is_null() && condition(found, "PolicyReady").is_null();
    namespace.until("the removal of the rules", CLUSTER, is_unmanaged).await;
    let left = [ctl(&["quota", "list"]).await, ctl(&["limit", "list"]).await].concat();
    assert!(left.contains("manual/") && !left.contains("small/") && !left.contains("batch"), "{left}");
}

async fn undo_writes_after_confirmation(namespace: Namespace<'_>) {
    let ctl = async |arguments: &[&str]| etcdctl(namespace.kubernetes, "sample", namespace.name, arguments).await;
    // The kubelet would turn an unescaped `$$` into `$`.
    for key in ["app$$/a", "app$$/b", "app$/c"] {
        namespace.put("sample", key, "old").await;
    }
    let granted = ctl(&["lease", "grant", "3600"]).await;
    ctl(&["put", "app$$/lock", "held", "--lease", granted.split(' ').nth(1).unwrap()]).await;
    namespace.back_up("good").await;
    ctl(&["del", "--prefix", "app"]).await;
    namespace.put("sample", "app$$/b", "new").await;

    let undo = json!({"prefix": "app$$/", "origin": {"backupName": "good"}});
    namespace.add("EtcdRestore", "back", json!({"clusterName": "sample", "undo": undo})).await;
    let until_reason = async |reason: &str| {
        let has_reason = |found: &Value| {
            assert_ne!(found["status"]["phase"], "Failed", "{found:#}");
            condition(found, "Restored")["reason"] == reason
        };
        namespace.until(reason, RESTORE, has_reason).await["status"]["undo"].take()
    };
    let preview = until_reason("ConfirmationMissing").await;
    assert!(preview["recreated"] == 1 && preview["newer"] == 1 && preview["leased"] == 1, "{preview:#}");
    let log = namespace.kubernetes.kubectl(&["logs", "--namespace", namespace.name, "job/back-preview"]).await.unwrap();
    assert!(log.stdout.contains("app$$/a"), "{log:?}");
    assert_eq!(ctl(&["get", "--prefix", "app"]).await, "app$$/b\nnew\n");

    let id = namespace.get(CLUSTER).await["status"]["clusterId"].take();
    namespace.patch_spec(RESTORE, json!({"confirmUndo": id})).await;
    assert_eq!(until_reason("Completed").await, preview);
    assert_eq!(ctl(&["get", "--prefix", "app"]).await, "app$$/a\nold\napp$$/b\nnew\n");
}
