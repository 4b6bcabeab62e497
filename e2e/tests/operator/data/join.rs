//! Adopts running clusters with `bootstrap.join`.

use hyper::Method;
use quorate_e2e::binaries;
use quorate_e2e::client::ctl::Output;
use quorate_e2e::history::Dialer;
use quorate_e2e::kubernetes::{Image, OperatorEnv};
use serde_json::{Value, json};

use crate::data::edits;
use crate::install::chart::chart;
use crate::support::kills::kill_at_each_step;
use crate::support::namespace::{Namespace, condition_fields, items, text};
use crate::support::writer::Writer;

const CLUSTER: &str = "etcdclusters/sample";

/// Starts three members of etcd, and returns a dialer for the Service `app` that selects them.
async fn start_etcd(namespace: Namespace<'_>) -> Dialer {
    let labels = json!({"app": "old"});
    let url = |pod: &str, port: u16| format!("http://{pod}.old.{}.svc:{port}", namespace.name);
    let members = ["old-0", "old-1", "old-2"].map(|pod| format!("{pod}={}", url(pod, 2380)));
    let flags = [
        "--name=$(POD)".to_owned(),
        "--data-dir=/data/etcd".to_owned(),
        "--listen-client-urls=http://0.0.0.0:2379".to_owned(),
        "--listen-peer-urls=http://0.0.0.0:2380".to_owned(),
        format!("--advertise-client-urls={}", url("$(POD)", 2379)),
        format!("--initial-advertise-peer-urls={}", url("$(POD)", 2380)),
        format!("--initial-cluster={}", members.join(",")),
    ];
    let container = json!({"name": "etcd", "image": Image::UpstreamEtcd.name(), "imagePullPolicy": "Never",
        "command": ["/usr/local/bin/etcd"], "args": flags, "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "readinessProbe": {"httpGet": {"path": "/health", "port": 2379}, "periodSeconds": 2}});
    let pod = json!({"containers": [container], "volumes": [{"name": "data", "emptyDir": {}}]});
    let spec = json!({"replicas": 3, "serviceName": "old", "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    let ports = json!([{"port": 2379}]);
    let headless = json!({"selector": labels, "ports": ports, "clusterIP": "None", "publishNotReadyAddresses": true});
    namespace.post("services", json!({"metadata": {"name": "old"}, "spec": headless})).await;
    let service = json!({"metadata": {"name": "app"}, "spec": {"selector": labels, "ports": ports}});
    let service = namespace.post("services", service).await;
    let (api, sets) = (namespace.kubernetes.api(), format!("/apis/apps/v1/namespaces/{}/statefulsets", namespace.name));
    api.expect(Method::POST, &sets, Some(&json!({"metadata": {"name": "old"}, "spec": spec}))).await.unwrap();
    let is_ready = |pod: &Value| condition_fields(&pod["status"], "Ready").0 == "True";
    namespace.until("etcd", "pods", |pods| items(pods).iter().filter(|pod| is_ready(pod)).count() == 3).await;
    Dialer::from(&[format!("http://{}:2379", text(&service["spec"]["clusterIP"]))])
}

async fn peer_urls(env: &OperatorEnv) -> Vec<String> {
    let endpoints = format!("--endpoints=app.{}.svc:2379", env.namespace);
    let arguments = [&endpoints, "--dial-timeout=60s", "--command-timeout=60s", "member", "list", "-wjson"];
    let output = env.kubernetes.tool("etcdctl").unwrap().run(&arguments).await.unwrap().success().unwrap();
    let list: Value = serde_json::from_str(&output).unwrap();
    list["members"].as_array().unwrap().iter().map(|member| text(&member["peerURLs"][0]).to_owned()).collect()
}

/// Creates the EtcdCluster, with the URL of only one old member.
async fn create(env: &OperatorEnv) {
    let endpoint = format!("http://old-0.old.{}.svc:2379", env.namespace);
    let spec = json!({"image": {"pullPolicy": "Never"}, "storage": edits::first_storage(),
        "tls": {"client": {"mode": "Disabled"}}, "bootstrap": {"join": {"endpoints": [endpoint]}}});
    Namespace::of(env).add("EtcdCluster", "sample", spec).await;
}

pub async fn statefulset_is_adopted_and_changes_storage_although_operator_is_killed(env: &mut OperatorEnv) {
    let dial = start_etcd(Namespace::of(env)).await;
    let (writer, old) = (Writer::start_at(env, dial.clone()), peer_urls(env).await);

    create(env).await;
    env.until("sample", "a new voter", |status| status["readyReplicas"] == 1).await.unwrap();
    Namespace::of(env).delete(CLUSTER).await;
    assert_eq!(peer_urls(env).await, old);

    create(env).await;
    let status = kill_at_each_step(env).await;
    assert_eq!((text(&status["join"]["phase"]), &status["voters"]), ("Joined", &json!(5)), "{status:#}");
    let selector = json!({"app": null, "quorate.io/cluster": "sample", "quorate.io/voter": "true"});
    Namespace::of(env).patch_spec("services/app", json!({"selector": selector})).await;
    env.patch_spec("sample", json!({"cutOver": true})).await.unwrap();
    let status = kill_at_each_step(env).await;
    assert_eq!(status["join"], json!({"phase": "Done"}), "{status:#}");
    env.until("sample", "peer TLS", |status| {
        status["phase"] == "Running" && text(&status["message"]).contains("finalize")
    })
    .await
    .unwrap();
    let new = peer_urls(env).await;
    assert!(new.len() == 3 && new.iter().all(|url| url.starts_with("https://sample-")), "{new:?}");

    let takeover = json!({"from": Image::UpstreamEtcd.name().rsplit_once(':').unwrap().0, "finalize": true});
    env.patch_spec("sample", json!({"takeover": takeover, "bootstrap": null, "cutOver": false})).await.unwrap();
    env.until("sample", "the finalization", |status| condition_fields(status, "Takeover").1 == "Finalized")
        .await
        .unwrap();
    assert_eq!(Namespace::of(env).get(CLUSTER).await["metadata"]["finalizers"], Value::Null);
    edits::change_storage_class_and_size(env).await;
    writer.check_history_at(dial).await;
}

/// Returns the first block of a language in the manual's page.
fn documented(language: &str) -> String {
    let page = std::fs::read_to_string(binaries::repository().join("docs/operator/adoption.md")).unwrap();
    page.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0.to_owned()
}

async fn try_deletion(env: &OperatorEnv, cascade: &str) -> Output {
    env.kubectl(&["delete", "etcdcluster/new", "--dry-run=server", &format!("--cascade={cascade}")]).await.unwrap()
}

#[tokio::test]
async fn release_of_chart_with_default_authentication_is_adopted_as_documented() {
    let mut env = OperatorEnv::start(1).await.unwrap();
    let values = "--set=image.registry=quorate.test,image.repository=server,image.tag=e2e,image.pullPolicy=Never,\
                  replicaCount=3,auth.rbac.rootPassword=sesame,readinessProbe.periodSeconds=1";
    env.kubernetes.helm(&["install", "db", &chart("etcd"), values, "--wait"]).await.unwrap().success().unwrap();
    let etcdctl = env.kubernetes.tool("etcdctl").unwrap().argument("--user=root:sesame");
    let etcdctl = etcdctl.argument("--dial-timeout=60s").argument("--command-timeout=60s");
    let run = async |line: &str| etcdctl.run(&Vec::from_iter(line.split(' '))).await.unwrap().success().unwrap();
    run("--endpoints=db-etcd.default.svc:2379 put key value").await;
    let script =
        format!("kubectl() {{ '{}' \"$@\"; }}\n{}", binaries::tool("kubectl").unwrap().display(), documented("sh"));
    let mut shell = env.kubernetes.command("bash".as_ref());
    shell.env("KUBECONFIG", env.kubernetes.kubeconfig()).args(["-ec", &script]);
    assert!(tokio::task::spawn_blocking(move || shell.status().unwrap()).await.unwrap().success());

    let manifest = documented("yaml").replace("spec:\n", "spec:\n  image: {pullPolicy: Never}\n");
    let (without_jwt, _) = manifest.split_once("\n  etcd:").unwrap();
    env.apply(without_jwt).await.unwrap();
    let flags = ["--kube-version=1.36", "--set=registry.mirror=quorate.test", "--show-only=templates/admission.yaml"];
    let policy = env.kubernetes.helm(&[&["template", &chart("quorate-operator")], &flags[..]].concat()).await;
    env.apply(&policy.unwrap().success().unwrap()).await.unwrap();
    let status = env.until("new", "a refusal", |status| status["phase"] == "Invalid").await.unwrap()["status"].take();
    assert!(text(&status["message"]).contains("JWT"), "{status:#}");
    env.apply(&manifest).await.unwrap();
    env.until("new", "the new members", |status| status["join"]["phase"] == "Joined").await.unwrap();
    let refused = try_deletion(&env, "foreground").await;
    assert!(refused.code == 1 && refused.stderr.contains("propagation policy Background"), "{refused:?}");
    try_deletion(&env, "background").await.success().unwrap();
    let status = Namespace::of(&env).status("new").await;
    assert!(status.contains("Joined, with the old members db-etcd-"), "{status}");
    env.kubectl(&["annotate", "etcdcluster/new", "quorate.io/rotate-ca=1"]).await.unwrap().success().unwrap();
    env.until("new", "the old CA", |status| condition_fields(status, "TLSReady").2.contains("keeps its CA"))
        .await
        .unwrap();
    env.patch_spec("new", json!({"cutOver": true})).await.unwrap();
    env.until("new", "the cutover", |status| status["join"]["phase"] == "Done").await.unwrap();
    env.kubernetes.helm(&["uninstall", "db"]).await.unwrap().success().unwrap();
    env.wait_running("new", 3).await.unwrap();
    try_deletion(&env, "foreground").await.success().unwrap();
    assert_eq!(run("--endpoints=new-client.default.svc:2379 get key").await, "key\nvalue\n");
    assert_eq!(run("--endpoints=new-client.default.svc:2379 member list").await.lines().count(), 3);
}
