//! Forms one etcd cluster from two EtcdClusters. Two namespaces stand in for two Kubernetes clusters, and the members
//! know each other only by DNS name.

use hyper::Method;
use quorate_e2e::certs::TestCa;
use quorate_e2e::kubernetes::OperatorEnv;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use serde_json::{Value, json};

use crate::support::etcdctl::etcdctl;
use crate::support::namespace::{Namespace, condition, text};
use crate::tls::tls_secret;

const CLUSTER: &str = "etcdclusters/span";

/// Writes a site's Secrets, with certificates from `ca`.
async fn write_certs(env: &OperatorEnv, ca: &mut TestCa, namespace: &str, secrets: &[&str]) {
    let names = ["*.span-peers", "span-peers", "span-client"].map(|host| format!("{host}.{namespace}.svc")).to_vec();
    for secret in secrets {
        let mut object = tls_secret(secret, ca, "root", names.clone());
        object["metadata"]["namespace"] = json!(namespace);
        env.kubernetes.apply(&object.to_string()).await.unwrap();
    }
}

/// One site after the other gets another CA for its peers. The first must keep its certificate until then.
async fn change_peer_ca(env: &OperatorEnv, ca: &mut TestCa) {
    let [east, west] = ["east", "west"].map(|name| Namespace { kubernetes: &env.kubernetes, name });
    let before = east.get("secrets/span-peer-tls").await["data"].take();
    let switch = json!({"tls": {"peer": {"secret": "next"}}});
    for site in [east, west] {
        write_certs(env, ca, site.name, &["next"]).await;
    }
    east.patch_spec(CLUSTER, switch.clone()).await;
    let waits_for_west = |cluster: &Value| {
        let message = text(&condition(cluster, "TLSReady")["message"]);
        message.contains("trust the new CA: w") && !message.contains("e1 (")
    };
    east.until("the wait for the other site", CLUSTER, waits_for_west).await;
    assert_eq!(east.get("secrets/span-peer-tls").await["data"]["tls.crt"], before["tls.crt"]);
    west.patch_spec(CLUSTER, switch).await;
    for site in [east, west] {
        let next = site.get("secrets/next").await["data"].take();
        site.until("the new CA alone", "secrets/span-peer-tls", |secret| secret["data"] == next).await;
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
    let [mut clients, mut peers, mut next] =
        ["clients", "peers", "next-peers"].map(|name| TestCa::new(&dir, name).unwrap());
    let url = |member: &str, namespace: &str| format!("{member}=https://{member}.span-peers.{namespace}.svc:2380");
    let list = [url("e1", "east"), url("w1", "west"), url("w2", "west")].join(",");
    for (namespace, members) in [("east", &["e1"][..]), ("west", &["w1", "w2"])] {
        write_certs(env, &mut clients, namespace, &["server", "client", "peer"]).await;
        env.kubernetes.apply(&resource(namespace, members, &list).to_string()).await.unwrap();
        let is_refused = |cluster: &Value| text(&cluster["status"]["message"]).contains("a CA of their own");
        Namespace { kubernetes: &env.kubernetes, name: namespace }.until("a refusal", CLUSTER, is_refused).await;
        write_certs(env, &mut peers, namespace, &["peer"]).await;
    }
    let east = wait_running(env, "east", "1/1", 3).await;
    let west = wait_running(env, "west", "2/2", 3).await;
    assert_eq!(east["status"]["clusterId"], west["status"]["clusterId"]);
    assert_eq!(etcdctl(&env.kubernetes, "span", "east", &["put", "greeting", "hello"]).await, "OK\n");
    assert_eq!(etcdctl(&env.kubernetes, "span", "west", &["get", "greeting"]).await, "greeting\nhello\n");

    change_peer_ca(env, &mut next).await;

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
