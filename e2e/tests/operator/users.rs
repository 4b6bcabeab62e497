//! Gives applications access with EtcdUsers.

use hyper::Method;
use quorate_e2e::client::ctl::Output;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Image, Kubernetes, api::is_true};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, condition, items, merged, text};
use crate::tls::assert_only_client_port_admits;

const CLUSTER: &str = "etcdclusters/sample";

/// Starts a pod that has nothing but the Secret `name`. `from_secret` maps variables of etcdctl to its keys.
async fn start_pod(namespace: Namespace<'_>, name: &str, from_secret: &[(&str, &str)]) {
    let files = [("CACERT", "ca.crt"), ("CERT", "tls.crt"), ("KEY", "tls.key")];
    let files = files.map(|(flag, file)| json!({"name": format!("ETCDCTL_{flag}"), "value": format!("/etcd/{file}")}));
    let variables = from_secret.iter().map(|(flag, key)| {
        json!({"name": format!("ETCDCTL_{flag}"), "valueFrom": {"secretKeyRef": {"name": name, "key": key}}})
    });
    // The image has no shell, and a gateway without clients does nothing.
    let container = json!({"name": "app", "image": Image::Server.name(), "imagePullPolicy": "Never",
        "command": ["/usr/local/bin/etcd", "gateway", "start"], "env": Vec::from_iter(variables.chain(files)),
        "volumeMounts": [{"name": "etcd", "mountPath": "/etcd"}]});
    let spec = json!({"containers": [container], "volumes": [{"name": "etcd", "secret": {"secretName": name}}]});
    namespace.post("pods", json!({"metadata": {"name": name}, "spec": spec})).await;
    namespace.until("the pod", &format!("pods/{name}"), |pod| is_true(pod, "Ready")).await;
}

async fn etcdctl(namespace: Namespace<'_>, pod: &str, line: &str) -> Output {
    let exec = ["exec", "--namespace", namespace.name, pod, "--", "/usr/local/bin/etcdctl"];
    // As in etcd, the dial timeout also limits the login, whose password hash takes seconds on a busy machine.
    let timeouts = ["--dial-timeout=30s", "--command-timeout=30s"];
    namespace.kubernetes.kubectl(&[&exec[..], &timeouts, &Vec::from_iter(line.split(' '))].concat()).await.unwrap()
}

async fn assert_refused(namespace: Namespace<'_>, pod: &str, line: &str, error: &str) {
    let output = etcdctl(namespace, pod, line).await;
    assert!(output.code != 0 && output.stderr.contains(error), "{line}: {output:?}");
}

async fn wait_for_reason(namespace: Namespace<'_>, user: &str, reason: &str) {
    namespace.until(reason, &format!("etcdusers/{user}"), |user| condition(user, "Ready")["reason"] == reason).await;
}

/// Rotates the CA, while each put of the pod must succeed.
async fn rotate_ca(owner: Namespace<'_>, team: Namespace<'_>) {
    let api = owner.kubernetes.api();
    let authorities = async || owner.get(CLUSTER).await["status"]["certificates"][0]["authorities"].take();
    let old = authorities().await;
    let annotate = |value: String| json!({"metadata": {"annotations": {"quorate.io/rotate-ca": value}}});
    api.expect(Method::PATCH, &owner.path(CLUSTER), Some(&annotate("1".to_owned()))).await.unwrap();
    wait::slowly_until("the new CA alone", CONVERGE_TIMEOUT, async || {
        // A changed pod gets its Secret's new files at once, so the grace period can be short.
        let version = team.get("secrets/app").await["metadata"]["resourceVersion"].take();
        api.expect(Method::PATCH, &team.path("pods/app"), Some(&annotate(text(&version).to_owned()))).await?;
        etcdctl(team, "app", "put team/app/key value").await.success().unwrap();
        let new = authorities().await;
        Ok(if new != old && new[1].is_null() { Check::Ready(()) } else { Check::Pending(new.to_string()) })
    })
    .await
    .unwrap();
    etcdctl(team, "app", "put team/app/key value").await.success().unwrap();
}

pub async fn pod_with_only_its_secret_uses_its_prefix_through_ca_rotation(kubernetes: &Kubernetes) {
    let (owner, team) = (Namespace::empty(kubernetes, "owner").await, Namespace::empty(kubernetes, "team").await);
    let user = |prefix: &str, more: Value| {
        let prefixes = json!([{"prefix": prefix, "quota": {"maxKeys": 1}}]);
        merged(json!({"clusterName": "sample", "clusterNamespace": "owner", "prefixes": prefixes}), more)
    };
    team.add("EtcdUser", "app", user("team/app/", json!({}))).await;
    owner.cluster("sample", json!({"auth": {"enabled": true}, "tls": {"clientGraceSeconds": 15}})).await;
    wait_for_reason(team, "app", "ClusterMissing").await;

    owner.patch_spec(CLUSTER, json!({"allowedNamespaces": [{"name": "team", "prefixes": ["team/"]}]})).await;
    team.add("EtcdUser", "login", user("team/login/", json!({"authentication": "Password"}))).await;
    team.add("EtcdUser", "greedy", user("te", json!({}))).await;
    team.post("secrets", json!({"metadata": {"name": "taken"}})).await;
    team.add("EtcdUser", "taken", user("team/taken/", json!({}))).await;
    for (name, reason) in
        [("app", "AsWanted"), ("login", "AsWanted"), ("greedy", "PrefixNotAllowed"), ("taken", "SecretRefused")]
    {
        wait_for_reason(team, name, reason).await;
    }
    start_pod(team, "app", &[("ENDPOINTS", "endpoints")]).await;
    start_pod(team, "login", &[("ENDPOINTS", "endpoints"), ("USER", "username"), ("PASSWORD", "password")]).await;
    for pod in ["app", "login"] {
        etcdctl(team, pod, &format!("put team/{pod}/key value")).await.success().unwrap();
        assert_refused(team, pod, &format!("put team/{pod}/second value"), "space exceeded").await;
        assert_refused(team, pod, "get team/ --prefix", "permission denied").await;
    }
    for secret in [owner.get("secrets/sample-client-tls").await, team.get("secrets/app").await] {
        assert_only_client_port_admits(owner, &secret).await;
    }
    rotate_ca(owner, team).await;

    // Authentication stays on, and revocations go on.
    owner.patch_spec(CLUSTER, json!({"auth": {"enabled": false}, "tls": {"clientGraceSeconds": 0}})).await;
    wait_for_auth_message(owner, "would get full access; delete them").await;
    etcdctl(team, "app", "get team/app/key").await.success().unwrap();
    assert_refused(team, "app", "get team/login/key", "permission denied").await;
    team.delete("etcdusers/app").await;
    let has_no_app = |cluster: &Value| !cluster["status"]["auth"].to_string().contains("team/app/");
    owner.until("the revocation", CLUSTER, has_no_app).await;
    assert_refused(team, "app", "get team/app/key", "permission denied").await;
    owner.patch_spec(CLUSTER, json!({"allowedNamespaces": null})).await;
    wait_for_auth_message(owner, "certs rotate").await;
    assert_refused(team, "login", "get team/login/key", "authentication failed").await;

    let pod = async || items(&owner.get("pods").await)[0]["metadata"]["uid"].clone();
    let (before, rotate) = (pod().await, json!({"metadata": {"annotations": {"quorate.io/rotate-ca": "2"}}}));
    kubernetes.api().expect(Method::PATCH, &owner.path(CLUSTER), Some(&rotate)).await.unwrap();
    wait_for_auth_message(owner, "authentication is off").await;
    assert_ne!(pod().await, before, "only a restart closes the connections of former users");
    owner.ready(CLUSTER).await;
    assert_eq!(owner.contents("sample").await, "team/app/key value team/login/key value");
}

async fn wait_for_auth_message(owner: Namespace<'_>, part: &str) {
    owner.until(part, CLUSTER, |cluster| text(&condition(cluster, "AuthReady")["message"]).contains(part)).await;
}
