//! Forms one etcd cluster from two EtcdClusters. Two namespaces stand in for two Kubernetes clusters, and the members
//! know each other only by DNS name.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::kubernetes::OperatorEnv;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use serde_json::{Value, json};

use crate::support::etcdctl::etcdctl;
use crate::support::namespace::Namespace;

/// Creates certificates from a CA that both EtcdClusters trust.
async fn create_certs(env: &OperatorEnv, ca: &mut TestCa, namespace: &str) {
    let names = ["*.span-peers", "span-peers", "span-client"].map(|host| format!("{host}.{namespace}.svc")).to_vec();
    for secret in ["server", "client", "peer"] {
        let spec = CertSpec { common_name: "root".to_owned(), names: names.clone(), expired: false };
        let signed = ca.sign(&format!("{namespace}-{secret}"), &spec).unwrap();
        let file = |path: &Path| STANDARD.encode(std::fs::read(path).unwrap());
        let data =
            json!({"tls.crt": file(&signed.cert), "tls.key": file(&signed.key), "ca.crt": file(&ca.certificate())});
        let object = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"name": secret, "namespace": namespace}, "data": data,
        });
        env.kubernetes.apply(&object.to_string()).await.unwrap();
    }
}

fn resource(namespace: &str, members: &[&str], list: &str) -> Value {
    let url = |port: u16| format!("https://$(MEMBER).span-peers.{namespace}.svc:{port}");
    json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster",
        "metadata": {"name": "span", "namespace": namespace},
        "spec": {
            "replicas": members.len(), "image": {"pullPolicy": "Never"}, "storage": {"size": "1Gi"},
            "tls": {
                "client": {"mode": "Secret", "serverSecret": "server", "clientSecret": "client"},
                "peer": {"mode": "Secret", "secret": "peer"},
            },
            "bootstrap": {"spanning": {
                "peerUrl": url(2380), "clientUrl": url(2379), "members": members,
                "static": {"initialCluster": list, "token": "span"},
            }},
        },
    })
}

/// Waits until the EtcdCluster in `namespace` is ready, and the etcd cluster as a whole has `voters` voters.
async fn wait_running(env: &OperatorEnv, namespace: &str, ready: &str, voters: i64) -> Value {
    let path = format!("/apis/quorate.io/v1alpha1/namespaces/{namespace}/etcdclusters/span");
    let is_done = |cluster: &Value| {
        let status = &cluster["status"];
        status["ready"] == ready
            && status["phase"] == "Running"
            && status["voters"] == voters
            && status["observedGeneration"] == cluster["metadata"]["generation"]
    };
    env.kubernetes.api().until(&format!("{ready} in {namespace}"), CONVERGE_TIMEOUT, &path, is_done).await.unwrap()
}

/// Each site has its own operator. `env` must be that of the namespace `east`.
pub async fn cluster_spanning_two_sites_scales_and_replaces_members(env: &mut OperatorEnv) {
    Namespace::empty(&env.kubernetes, "west").await;
    let west_env = OperatorEnv::in_namespace(&env.kubernetes, "west").unwrap();
    let dir = env.kubernetes.dir().join("authority");
    std::fs::create_dir(&dir).unwrap();
    let mut ca = TestCa::new(&dir, "both").unwrap();
    let url = |member: &str, namespace: &str| format!("{member}=https://{member}.span-peers.{namespace}.svc:2380");
    let list = [url("e1", "east"), url("w1", "west"), url("w2", "west")].join(",");
    for (namespace, members) in [("east", &["e1"][..]), ("west", &["w1", "w2"])] {
        create_certs(env, &mut ca, namespace).await;
        env.kubernetes.apply(&resource(namespace, members, &list).to_string()).await.unwrap();
    }
    let east = wait_running(env, "east", "1/1", 3).await;
    let west = wait_running(env, "west", "2/2", 3).await;
    assert_eq!(east["status"]["clusterId"], west["status"]["clusterId"]);
    assert_eq!(etcdctl(&env.kubernetes, "span", "east", &["put", "greeting", "hello"]).await, "OK\n");
    assert_eq!(etcdctl(&env.kubernetes, "span", "west", &["get", "greeting"]).await, "greeting\nhello\n");

    // Both EtcdClusters scale up at the same time. Then a member loses its PVC.
    for (namespace, replicas) in [("east", 2), ("west", 3)] {
        let path = format!("/apis/quorate.io/v1alpha1/namespaces/{namespace}/etcdclusters/span");
        let body = json!({"spec": {"replicas": replicas}});
        env.kubernetes.api().expect(Method::PATCH, &path, Some(&body)).await.unwrap();
    }
    wait_running(env, "east", "2/2", 5).await;
    wait_running(env, "west", "3/3", 5).await;
    for object in ["persistentvolumeclaims/data-e1", "pods/e1"] {
        let path = format!("/api/v1/namespaces/east/{object}");
        env.kubernetes.api().expect(Method::DELETE, &path, None).await.unwrap();
    }
    env.wait_deleted("/apis/quorate.io/v1alpha1/namespaces/east/etcdmembers/e1").await.unwrap();
    wait_running(env, "east", "2/2", 5).await;
    assert_eq!(etcdctl(&env.kubernetes, "span", "east", &["get", "greeting"]).await, "greeting\nhello\n");
    west_env.stop().await.unwrap();
}
