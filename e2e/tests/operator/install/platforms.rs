//! Runs the operator on an IPv6-only Kubernetes cluster that emulates OpenShift's pod security rules.

use hyper::Method;
use quorate_e2e::kubernetes::operated::LIMIT;
use quorate_e2e::kubernetes::{Stack, openshift};
use quorate_e2e::wait::{self, Look};
use serde_json::{Value, json};

use crate::install::chart::Site;
use crate::support::argo_cd;
use crate::support::etcdctl::etcdctl;
use crate::support::namespace::{Namespace, items, text};

pub const NAMESPACE: &str = "prod";
const API: &str = "/apis/quorate.io/v1alpha1/namespaces/prod";

async fn apply(site: &Site, api_version: &str, kind: &str, name: &str, spec: Value) {
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
    site.kubernetes.apply(&object.to_string()).await.unwrap();
}

/// Creates a backup schedule with a recorder and a PVC as its store. Returns the name of its first backup.
pub async fn back_up(site: &Site) -> String {
    let space = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    apply(site, "v1", "PersistentVolumeClaim", "backups", space).await;
    let spec = json!({"clusterName": "sample", "schedule": "0 3 * * *", "immediate": true, "recorder": {},
        "store": {"volume": {"claimName": "backups"}}});
    apply(site, "quorate.io/v1alpha1", "EtcdBackupSchedule", "nightly", spec).await;
    let is_recorded = |schedule: &Value| {
        let conditions = schedule["status"]["conditions"].as_array().into_iter().flatten();
        let is_true = |type_: &str| conditions.clone().any(|one| one["type"] == type_ && one["status"] == "True");
        is_true("BackedUp") && is_true("Recording")
    };
    let path = format!("{API}/etcdbackupschedules/nightly");
    let schedule = site.kubernetes.api().until("a backup and its recorder", LIMIT, &path, is_recorded).await.unwrap();
    schedule["status"]["lastSuccess"]["name"].as_str().unwrap().to_owned()
}

/// Creates the cluster `copy` from a backup.
async fn restore(site: &Site, backup: &str) {
    let copy = json!({"replicas": 1, "image": {"pullPolicy": "Never"}, "storage": {"size": "1Gi"},
        "bootstrap": {"restore": {"backupName": backup}}});
    apply(site, "quorate.io/v1alpha1", "EtcdCluster", "copy", copy).await;
    let runs = |cluster: &Value| cluster["status"]["phase"] == "Running";
    site.kubernetes.api().until("the restored copy", LIMIT, &format!("{API}/etcdclusters/copy"), runs).await.unwrap();
}

#[tokio::test]
#[ignore = "needs ipv6"]
async fn operator_works_ipv6_only_with_openshift_assigned_uids() {
    let site = Site::on(Stack::V6).await;
    openshift::enforce(&site.kubernetes).await.unwrap();
    site.namespace("quorate-system").await;
    site.namespace(NAMESPACE).await;
    // The chart recognises OpenShift without further values.
    site.install_operator("install", "quorate-operator", "quorate-system", &["replicas=1"]).await;
    site.install_cluster("install", "sample", NAMESPACE, 3, &[]).await;
    assert_eq!(etcdctl(&site.kubernetes, "sample", NAMESPACE, &["put", "greeting", "hello"]).await, "OK\n");

    let backup = back_up(&site).await;
    restore(&site, &backup).await;
    assert_eq!(etcdctl(&site.kubernetes, "copy", NAMESPACE, &["get", "greeting"]).await, "greeting\nhello\n");

    argo_cd::leaves_all(&site, "sample", NAMESPACE).await;
    argo_cd::leaves_all(&site, "quorate-operator", "quorate-system").await;

    let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
    let pods = site.kubernetes.api().expect(Method::GET, &pods, None).await.unwrap();
    for pod in pods["items"].as_array().unwrap() {
        assert_eq!(pod["spec"]["securityContext"]["runAsUser"], openshift::FIRST_ID, "{pod:#}");
        let mut addresses = pod["status"]["podIPs"].as_array().into_iter().flatten();
        let is_v6 = |address: &Value| address["ip"].as_str().unwrap().contains(':');
        assert!(addresses.all(is_v6), "{pod:#}");
    }
    the_status_shows_backups_and_says_when_no_operator_runs(&site).await;
}

async fn the_status_shows_backups_and_says_when_no_operator_runs(site: &Site) {
    let namespace = Namespace { kubernetes: &site.kubernetes, name: NAMESPACE };
    let status = namespace.status("sample").await;
    assert!(!status.contains("No operator"), "{status}");
    let (_, section) = status.split_once("Backups").unwrap_or_else(|| panic!("no section on backups: {status}"));
    let next = namespace.get("etcdbackupschedules/nightly").await["status"]["nextTime"].take();
    let row = section.lines().find(|line| line.contains("nightly")).unwrap_or_default();
    for words in [" ago ", text(&next), " to now"] {
        assert!(row.contains(words), "no {words:?} in {status}");
    }

    site.helm(&["uninstall", "quorate-operator", "--namespace=quorate-system", "--wait"]).await;
    let operator = Namespace { kubernetes: &site.kubernetes, name: "quorate-system" };
    operator.until("the termination of the operator", "pods", |pods| items(pods).is_empty()).await;
    wait::until("a message about the operator", LIMIT, async || {
        let status = namespace.status("sample").await;
        Ok(if status.contains("No operator") { Look::Yes(()) } else { Look::NotYet(status) })
    })
    .await
    .unwrap();
}
