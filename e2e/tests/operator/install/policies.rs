//! Tests the charts' NetworkPolicies on a dual-stack network that enforces them.

use std::net::IpAddr;

use hyper::Method;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Image, IpStack};
use serde_json::{Value, json};

use crate::install::chart::HelmEnv;

const NAMESPACE: &str = "prod";

/// Reads a key from a pod with these labels and a valid client certificate. Returns the final phase of the pod.
/// NetworkPolicies take a few seconds to admit a new pod.
async fn read(env: &HelmEnv, name: &str, labels: Value, timeout_s: u32) -> Value {
    let certificate = ["--cacert=/tls/ca.crt", "--cert=/tls/tls.crt", "--key=/tls/tls.key"];
    let [dial, request] = ["dial", "command"].map(|what| format!("--{what}-timeout={timeout_s}s"));
    let get = ["--endpoints=https://sample-client:2379", &dial, &request, "get", "greeting"];
    let command = [&["/usr/local/bin/etcdctl"], &certificate[..], &get[..]].concat();
    let confined = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
    let container = json!({"name": "etcdctl", "image": Image::server(Flavour::under_test()).name(), "imagePullPolicy": "Never",
        "command": command, "securityContext": confined,
        "volumeMounts": [{"name": "tls", "mountPath": "/tls"}]});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "labels": labels});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {
        "restartPolicy": "Never", "containers": [container],
        "securityContext": {"runAsNonRoot": true, "runAsUser": 65532, "fsGroup": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
        "volumes": [{"name": "tls", "secret": {"secretName": "sample-client-tls"}}]}});
    env.kubernetes.apply(&pod.to_string()).await.unwrap();
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}");
    let has_finished = |pod: &Value| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    env.kubernetes.api().until("the exit of a client", CONVERGE_TIMEOUT, &path, has_finished).await.unwrap()["status"]["phase"].take()
}

/// Checks `/health` at each IP of a member's pod. The pod and the client Service must have one IP per family.
async fn check_all_ip_families(env: &HelmEnv, versions: usize) {
    let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=quorate.io%2Fcluster%3Dsample");
    let pods = env.kubernetes.api().expect(Method::GET, &pods, None).await.unwrap();
    let addresses = pods["items"][0]["status"]["podIPs"].as_array().unwrap();
    assert_eq!(addresses.len(), versions, "{addresses:?}");
    let netns = env.kubernetes.netns_runtime().unwrap();
    for address in addresses {
        let address: IpAddr = address["ip"].as_str().unwrap().parse().unwrap();
        let (code, health) = netns.run(health::get((address, 2381).into(), "/health")).await.unwrap().unwrap();
        assert_eq!(code, 200, "{address}: {health}");
    }
    let service = format!("/api/v1/namespaces/{NAMESPACE}/services/sample-client");
    let service = env.kubernetes.api().expect(Method::GET, &service, None).await.unwrap();
    assert_eq!(service["spec"]["clusterIPs"].as_array().unwrap().len(), versions, "{service:#}");
}

#[tokio::test]
#[ignore = "needs ipv6"]
async fn network_policy_admits_only_labelled_clients_and_operator_pods() {
    let mut env = HelmEnv::with_stack(IpStack::Dual).await;
    env.kubernetes.enforce_policies().unwrap();
    env.namespace("quorate-system").await;
    env.namespace(NAMESPACE).await;
    let enabled = "networkPolicy.enabled=true";
    env.install_operator("install", "quorate-operator", "quorate-system", &["replicas=1", enabled]).await;
    let both = "spec.services.client.ipFamilyPolicy=PreferDualStack";
    env.install_cluster("install", "sample", NAMESPACE, 1, &[enabled, both]).await;
    check_all_ip_families(&env, 2).await;

    let client = || json!({"quorate.io/client": "true"});
    assert_eq!(read(&env, "outsider", json!({"app": "other"}), 10).await, "Failed");
    assert_eq!(read(&env, "client", client(), 60).await, "Succeeded");

    let pvc = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "backups", "namespace": NAMESPACE},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let backup = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup",
        "metadata": {"name": "now", "namespace": NAMESPACE},
        "spec": {"clusterName": "sample", "store": {"volume": {"claimName": "backups"}}}});
    let schedule = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackupSchedule",
        "metadata": {"name": "yearly", "namespace": NAMESPACE},
        "spec": {"clusterName": "sample", "schedule": "0 0 1 1 *", "immediate": true, "recorder": {},
            "store": {"volume": {"claimName": "backups"}}}});
    for object in [pvc, backup, schedule] {
        env.kubernetes.apply(&object.to_string()).await.unwrap();
    }
    let path = format!("/apis/quorate.io/v1alpha1/namespaces/{NAMESPACE}/etcdbackups/now");
    let is_complete = |backup: &Value| backup["status"]["phase"] == "Completed";
    env.kubernetes.api().until("a backup", CONVERGE_TIMEOUT, &path, is_complete).await.unwrap();
    let path = format!("/apis/quorate.io/v1alpha1/namespaces/{NAMESPACE}/etcdbackupschedules/yearly");
    let records = |schedule: &Value| schedule["status"]["recorder"]["phase"] == "Recording";
    env.kubernetes.api().until("the recorder", CONVERGE_TIMEOUT, &path, records).await.unwrap();

    // `clientLabels=null` must admit no client pod, rather than all of them.
    let open_to_none = [enabled, "networkPolicy.clientLabels=null"];
    env.install_cluster("upgrade", "sample", NAMESPACE, 1, &open_to_none).await;
    let policy = format!("/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/networkpolicies/sample");
    let policy = env.kubernetes.api().expect(Method::GET, &policy, None).await.unwrap();
    assert!(!policy["spec"].to_string().contains("quorate.io/client"), "{policy:#}");
    assert_eq!(read(&env, "late", client(), 10).await, "Failed");
}
