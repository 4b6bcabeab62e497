//! Runs the operator on an IPv6-only Kubernetes cluster that emulates OpenShift's pod security rules.

use hyper::Method;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{IpStack, openshift};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::install::chart::HelmEnv;
use crate::support::argo_cd;
use crate::support::etcdctl::etcdctl;
use crate::support::namespace::{Namespace, items, text};

pub const NAMESPACE: &str = "prod";
const API: &str = "/apis/quorate.io/v1alpha1/namespaces/prod";

async fn apply(env: &HelmEnv, api_version: &str, kind: &str, name: &str, spec: Value) {
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
    env.kubernetes.apply(&object.to_string()).await.unwrap();
}

/// Creates a backup schedule with a PITR recorder and a PVC as its store. Returns the name of its first backup.
pub async fn back_up(env: &HelmEnv) -> String {
    let space = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    apply(env, "v1", "PersistentVolumeClaim", "backups", space).await;
    let spec = json!({"clusterName": "sample", "schedule": "0 3 * * *", "immediate": true, "recorder": {},
        "store": {"volume": {"claimName": "backups"}}});
    apply(env, "quorate.io/v1alpha1", "EtcdBackupSchedule", "nightly", spec).await;
    let is_recorded = |schedule: &Value| {
        let conditions = schedule["status"]["conditions"].as_array().into_iter().flatten();
        let is_true = |type_: &str| conditions.clone().any(|one| one["type"] == type_ && one["status"] == "True");
        is_true("BackedUp") && is_true("Recording")
    };
    let path = format!("{API}/etcdbackupschedules/nightly");
    let schedule =
        env.kubernetes.api().until("a backup and its recorder", CONVERGE_TIMEOUT, &path, is_recorded).await.unwrap();
    schedule["status"]["lastSuccess"]["name"].as_str().unwrap().to_owned()
}

/// Creates the cluster `copy` from a backup.
async fn restore(env: &HelmEnv, backup: &str) {
    let copy = json!({"replicas": 1, "image": {"pullPolicy": "Never"}, "storage": {"size": "1Gi"},
        "bootstrap": {"restore": {"backupName": backup}}});
    apply(env, "quorate.io/v1alpha1", "EtcdCluster", "copy", copy).await;
    let runs = |cluster: &Value| cluster["status"]["phase"] == "Running";
    env.kubernetes
        .api()
        .until("the restored copy", CONVERGE_TIMEOUT, &format!("{API}/etcdclusters/copy"), runs)
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "needs ipv6"]
async fn operator_works_ipv6_only_with_openshift_assigned_uids() {
    let env = HelmEnv::with_stack(IpStack::V6).await;
    openshift::enforce(&env.kubernetes).await.unwrap();
    env.namespace("quorate-system").await;
    env.namespace(NAMESPACE).await;
    // The chart recognises OpenShift without further values.
    env.install_operator("install", "quorate-operator", "quorate-system", &["replicas=1"]).await;
    env.install_cluster("install", "sample", NAMESPACE, 3, &[]).await;
    assert_eq!(etcdctl(&env.kubernetes, "sample", NAMESPACE, &["put", "greeting", "hello"]).await, "OK\n");

    let backup = back_up(&env).await;
    restore(&env, &backup).await;
    assert_eq!(etcdctl(&env.kubernetes, "copy", NAMESPACE, &["get", "greeting"]).await, "greeting\nhello\n");

    argo_cd::assert_nothing_pruned(&env, "sample", NAMESPACE).await;
    argo_cd::assert_nothing_pruned(&env, "quorate-operator", "quorate-system").await;

    let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
    let pods = env.kubernetes.api().expect(Method::GET, &pods, None).await.unwrap();
    for pod in pods["items"].as_array().unwrap() {
        assert_eq!(pod["spec"]["securityContext"]["runAsUser"], openshift::FIRST_ID, "{pod:#}");
        let mut addresses = pod["status"]["podIPs"].as_array().into_iter().flatten();
        let is_v6 = |address: &Value| address["ip"].as_str().unwrap().contains(':');
        assert!(addresses.all(is_v6), "{pod:#}");
    }
    check_status_shows_backups_and_missing_operator(&env).await;
}

async fn check_status_shows_backups_and_missing_operator(env: &HelmEnv) {
    let namespace = Namespace { kubernetes: &env.kubernetes, name: NAMESPACE };
    let status = namespace.status("sample").await;
    assert!(!status.contains("No operator"), "{status}");
    let (_, section) = status.split_once("Backups").unwrap_or_else(|| panic!("no section on backups: {status}"));
    let next = namespace.get("etcdbackupschedules/nightly").await["status"]["nextTime"].take();
    let row = section.lines().find(|line| line.contains("nightly")).unwrap_or_default();
    for words in [" ago ", text(&next), " to now"] {
        assert!(row.contains(words), "no {words:?} in {status}");
    }

    env.helm(&["uninstall", "quorate-operator", "--namespace=quorate-system", "--wait"]).await;
    let operator = Namespace { kubernetes: &env.kubernetes, name: "quorate-system" };
    operator.until("the termination of the operator", "pods", |pods| items(pods).is_empty()).await;
    wait::slowly_until("a message about the operator", CONVERGE_TIMEOUT, async || {
        let status = namespace.status("sample").await;
        Ok(if status.contains("No operator") { Check::Ready(()) } else { Check::Pending(status) })
    })
    .await
    .unwrap();
}
