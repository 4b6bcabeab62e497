//! Tests the chart `etcd` as a dependency of an application's chart, in place of Bitnami's.

use std::path::Path;
use std::time::Duration;

use quorate_e2e::binaries::{self, Flavour, tool};
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Image, Kubernetes};
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(180);
const PEER_URL: &str = "http://app-etcd-0.app-etcd-headless.default.svc.cluster.local:2380";
const QUORATE_IMAGE: &str = "etcd.image.registry=quorate.test,etcd.image.repository=server,etcd.image.tag=e2e";

/// Uses the template and the default values that the charts of APISIX and Milvus take from their dependency.
const APPLICATION: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: app}
data:
  secret: {{ include "common.names.fullname" .Subcharts.etcd }}
  endpoint: {{ .Release.Name }}-etcd.{{ .Release.Namespace }}.svc.{{ .Values.etcd.clusterDomain }}:{{ .Values.etcd.service.port }}
"#;

/// A release with the immutable fields and the Secret of Bitnami's chart 8. Its pod is never scheduled.
const OLD_RELEASE: &str = "
apiVersion: v1
kind: Secret
metadata: {name: app-etcd}
stringData: {etcd-root-password: sesame}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: app-etcd}
spec:
  replicas: 1
  serviceName: app-etcd-headless
  podManagementPolicy: Parallel
  selector: {matchLabels: &labels {app.kubernetes.io/name: etcd, app.kubernetes.io/instance: app}}
  template:
    metadata: {labels: *labels}
    spec:
      schedulerName: none
      containers: [{name: etcd, image: quorate.test/none}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
";

fn apisix_values() -> Value {
    json!({"image": {"registry": "docker.io", "repository": "bitnamilegacy/etcd", "tag": "latest"},
        "replicaCount": 3, "prefix": "/apisix", "timeout": 30, "service": {"port": 2379},
        "auth": {"rbac": {"create": false, "rootPassword": ""}, "tls": {"enabled": false, "verify": true}},
        "containerSecurityContext": {"enabled": false},
        "autoCompactionMode": "periodic", "autoCompactionRetention": "1h"})
}

fn milvus_values() -> Value {
    json!({"image": {"repository": "milvusdb/etcd", "tag": "3.5.25-r1"},
        "replicaCount": 3, "name": "etcd", "pdb": {"create": false}, "service": {"port": 2379, "peerPort": 2380},
        "auth": {"rbac": {"enabled": false, "create": false}, "token": {"enabled": false}},
        "persistence": {"storageClass": null, "accessMode": "ReadWriteOnce", "size": "10Gi"},
        "readinessProbe": {"periodSeconds": 20, "timeoutSeconds": 10},
        "autoCompactionMode": "revision", "autoCompactionRetention": "1000",
        "extraEnvVars": [{"name": "ETCD_HEARTBEAT_INTERVAL", "value": "500"},
            {"name": "ETCD_ELECTION_TIMEOUT", "value": "2500"}]})
}

fn mayastor_values() -> Value {
    json!({"replicaCount": 3, "podLabels": {"app": "etcd"}, "podAntiAffinityPreset": "hard",
        "localpvScConfig": {"enabled": true}, "removeMemberOnContainerTermination": false,
        "auth": {"rbac": {"create": false, "enabled": false}}, "autoCompactionRetention": 100,
        "persistence": {"storageClass": "mayastor-etcd-localpv", "reclaimPolicy": "Delete"},
        "volumePermissions": {"enabled": true, "image": {"repository": "openebs/alpine-bash", "tag": "4.1.0"}},
        "service": {"port": 2379, "nodePorts": {"clientPort": 31379, "peerPort": ""}}})
}

/// Writes a chart with one template.
fn chart(template: &str, dependencies: &[Value]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let chart = json!({"apiVersion": "v2", "name": "app", "version": "1.0.0", "dependencies": dependencies});
    std::fs::write(dir.path().join("Chart.yaml"), chart.to_string()).unwrap();
    std::fs::create_dir(dir.path().join("templates")).unwrap();
    std::fs::write(dir.path().join("templates/app.yaml"), template).unwrap();
    dir
}

/// Writes an application's chart with these defaults for its dependency `etcd`.
fn parent_chart(values: &Value) -> TempDir {
    let dir = chart(APPLICATION, &[json!({"name": "etcd", "version": "*"})]);
    std::fs::write(dir.path().join("values.yaml"), json!({"etcd": values}).to_string()).unwrap();
    std::fs::create_dir(dir.path().join("charts")).unwrap();
    std::os::unix::fs::symlink(binaries::repository().join("charts/etcd"), dir.path().join("charts/etcd")).unwrap();
    dir
}

async fn template(values: &Value, overrides: &str) -> Output {
    let parent = parent_chart(values);
    let path = parent.path().to_str().unwrap();
    let helm = Ctl::new(tool("helm").unwrap()).variable("HOME", path);
    helm.run(&["template", "app", path, "--kube-version=1.36", "--namespace=here", "--set", overrides]).await.unwrap()
}

#[track_caller]
pub(super) fn assert_contains(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "no {part:?} in {output}");
    }
}

#[tokio::test]
async fn parent_defaults_need_only_another_image() {
    for (values, effect) in [
        (apisix_values(), "securityContext:\n            runAsUser: 1001\n"),
        (milvus_values(), r#""ETCD_ELECTION_TIMEOUT","value":"2500""#),
        (mayastor_values(), r#"[chown, -R, "1001:1001", /bitnami/etcd]"#),
    ] {
        let rendered = template(&values, QUORATE_IMAGE).await.success().unwrap();
        let peers = "=http://app-etcd-{ordinal}.app-etcd-headless.here.svc.cluster.local:2380";
        assert_contains(&rendered, &[effect, peers, "secret: app-etcd", "app-etcd.here.svc.cluster.local:2379\n"]);
        assert!(!rendered.contains("kind: Secret") && !rendered.contains("nodePort"), "{rendered}");
    }
}

#[tokio::test]
async fn secrets_tls_and_metrics_values_are_rendered() {
    let values = json!({"service": {"port": 2379}, "autoCompactionRetention": 1_000_000,
        "auth": {"rbac": {"existingSecret": "{{ .Release.Name }}-root", "existingSecretPasswordKey": "word"},
            "token": {"privateKey": {"existingSecret": "signing"}},
            "client": {"secureTransport": true, "existingSecret": "certs", "enableAuthentication": true},
            "peer": {"secureTransport": true, "useAutoTLS": true}},
        "metrics": {"enabled": true, "useSeparateEndpoint": true, "podMonitor": {"enabled": true}}});
    let rendered = template(&values, "global.imageRegistry=mirror.test").await.success().unwrap();
    let effects = [
        "mirror.test/quorate/quorate:v",
        r#""ETCD_AUTO_COMPACTION_RETENTION","value":"1000000""#,
        r#"secretName: "app-root""#,
        "--root-password-file=/opt/bitnami/etcd/secrets/word",
        r#"secretName: "signing""#,
        r#"secretName: "certs""#,
        r#""ETCD_CLIENT_CERT_AUTH","value":"true""#,
        r#""ETCD_TRUSTED_CA_FILE","value":"/opt/bitnami/etcd/certs/client/ca.crt""#,
        r#""ETCD_PEER_AUTO_TLS","value":"true""#,
        "--peer-url-pattern=https://",
        r#"prometheus.io/port: "9090""#,
        "kind: PodMonitor",
    ];
    assert_contains(&rendered, &effects);
    assert!(!rendered.contains("kind: Secret") && !rendered.contains("kind: Job"), "{rendered}");
}

#[tokio::test]
async fn recovery_needs_existing_pod_and_id() {
    let render = async |recovery| {
        template(&json!({"service": {"port": 2379}, "replicaCount": 3, "recovery": recovery}), QUORATE_IMAGE).await
    };
    let rendered = render(json!({"ordinal": 0, "id": 20_270_131})).await.success().unwrap();
    assert_contains(&rendered, &["- --recovery-ordinal=0\n", "- --recovery-id=20270131\n"]);
    assert!(!render(json!(null)).await.success().unwrap().contains("--recovery"));
    assert_contains(&render(json!({"ordinal": 3})).await.stderr, &["\nrecovery.ordinal: ", "\nrecovery.id: "]);
    assert_contains(&render(json!({"id": "a"})).await.stderr, &["\nrecovery.ordinal: "]);
}

#[tokio::test]
async fn unsupported_values_are_refused_by_name() {
    let refused = [
        "image.repository=bitnamilegacy/etcd",
        "auth.rbac.rootPassword=true",
        "replicaCount=three",
        "uniqueEnvVars=yes",
        "startFromSnapshot.enabled=true",
        "recovery.ordinal=db-etcd-0",
        "recovery.id=a/b",
        "configuration=a",
        "extraEnvVars[0].name=ETCD_ROOT_PASSWORD",
        "podManagementPolicy=OrderedReady",
        "removeMemberOnContainerTermination=true",
        "resourcesPreset=micro",
        "networkPolicy.allowExternalEgress=false",
        "service.port=1",
        "auth.rbac.enabled=false",
        "auth.token.signMethod=ES256",
        "auth.client.secureTransport=true",
        "auth.peer.enableAuthentication=true",
    ];
    let output = template(&json!({}), &refused.map(|value| format!("etcd.{value}")).join(",")).await;
    assert_ne!(output.code, 0);
    for value in refused {
        assert_contains(&output.stderr, &[&format!("\n{}: ", value.split(['=', '[']).next().unwrap())]);
    }
}

#[tokio::test]
async fn subchart_takes_over_bitnami_volume_scales_and_survives_volume_loss() {
    let kubernetes = Kubernetes::builder().image(Image::Server).start().await.unwrap();
    let kubectl =
        async |line: &str| kubernetes.kubectl(&line.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap();
    let old = chart(OLD_RELEASE, &[]);
    kubernetes.helm(&["install", "app", old.path().to_str().unwrap()]).await.unwrap().success().unwrap();
    let pvc = "/api/v1/namespaces/default/persistentvolumeclaims/data-app-etcd-0";
    kubernetes.api().until("the PVC", TIMEOUT, pvc, |pvc| pvc["spec"].is_object()).await.unwrap();
    let node = kubernetes.node(1);
    kubectl(&format!("annotate pvc data-app-etcd-0 volume.kubernetes.io/selected-node={}", node.name())).await;
    let pvc = kubernetes.api().until("the PV", TIMEOUT, pvc, |pvc| pvc["status"]["phase"] == "Bound").await.unwrap();
    write_with_etcd(&node.volumes().join(pvc["spec"]["volumeName"].as_str().unwrap()).join("data")).await;

    let mut values = milvus_values();
    values.as_object_mut().unwrap().append(apisix_values().as_object_mut().unwrap());
    values["auth"]["rbac"]["create"] = json!(true);
    values["readinessProbe"]["periodSeconds"] = json!(1);
    let parent = parent_chart(&values);
    let upgrade = async |replicas: usize| {
        let overrides = format!("--set={QUORATE_IMAGE},etcd.image.pullPolicy=Never,etcd.replicaCount={replicas}");
        kubernetes.helm(&["upgrade", "--install", "app", parent.path().to_str().unwrap(), &overrides]).await.unwrap()
    };
    assert_contains(&upgrade(1).await.stderr, &["app-etcd still runs etcd"]);
    kubectl("scale statefulset/app-etcd --replicas=0").await;
    let set = "/apis/apps/v1/namespaces/default/statefulsets/app-etcd";
    let is_stopped = |set: &Value| set["status"]["observedGeneration"] == 2 && set["status"]["replicas"] == 0;
    kubernetes.api().until("no pods", TIMEOUT, set, is_stopped).await.unwrap();
    upgrade(1).await.success().unwrap();
    let imported = members_with_old_key(&kubernetes, 1).await.remove(0);
    assert_eq!(kubectl("get secret app-etcd -o jsonpath={.data.etcd-root-password}").await, "c2VzYW1l");

    upgrade(3).await.success().unwrap();
    assert!(members_with_old_key(&kubernetes, 3).await.contains(&imported));

    kubectl("delete pvc/data-app-etcd-0 pod/app-etcd-0 --wait=false").await;
    assert!(members_with_old_key(&kubernetes, 3).await.iter().all(|member| member["ID"] != imported["ID"]));

    upgrade(1).await.success().unwrap();
    members_with_old_key(&kubernetes, 1).await;

    // A new release finds only the volumes of the removed members.
    kubernetes.helm(&["uninstall", "app"]).await.unwrap().success().unwrap();
    kubectl("delete pvc/data-app-etcd-0").await;
    upgrade(3).await.success().unwrap();
    wait_for_log(&kubernetes, "app-etcd-0", "has the data of a removed member").await;
}

#[tokio::test]
async fn password_and_data_outlast_reinstall_and_render_and_lost_volume_needs_consent() {
    let kubernetes = Kubernetes::builder().image(Image::Server).start().await.unwrap();
    let kubectl =
        async |line: &str| kubernetes.kubectl(&line.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap();
    let parent = parent_chart(&json!({"service": {"port": 2379}, "image": {"pullPolicy": "Never"},
        "readinessProbe": {"periodSeconds": 1}}));
    let helm = async |verb: &str, values: &str| {
        let overrides = format!("--set={QUORATE_IMAGE},{values}");
        kubernetes.helm(&[verb, "app", parent.path().to_str().unwrap(), &overrides]).await.unwrap().success().unwrap()
    };
    let password = async || kubectl("get secret app-etcd -o go-template={{range.data}}{{.|base64decode}}{{end}}").await;
    let read_key = async || as_root(&kubernetes, &password().await, &["get", "key"]).await;
    helm("install", "etcd.replicaCount=2").await;
    wait_for_ready_pods(&kubernetes, 2).await;
    let first = password().await;
    let signing_key = async || kubectl("get secret app-etcd-jwt-token -o jsonpath={.data}").await;
    let first_key = signing_key().await;
    as_root(&kubernetes, &first, &["put", "key", "value"]).await;

    kubernetes.helm(&["uninstall", "app"]).await.unwrap().success().unwrap();
    wait_for_ready_pods(&kubernetes, 0).await;
    let recovery = "etcd.recovery.ordinal=0,etcd.recovery.id=first";
    helm("install", recovery).await;
    assert_eq!(password().await, first);
    assert_eq!(read_key().await, "key\nvalue\n");

    helm("upgrade", &format!("{recovery},etcd.auth.rbac.rootPassword=second")).await;
    // A change of the pod makes the kubelet update the Secret's files at once.
    kubectl("annotate pod app-etcd-0 refresh=now").await;
    assert_eq!(as_root(&kubernetes, "second", &["get", "key"]).await, "key\nvalue\n");

    // Argo CD applies a render that can't read the Secrets, and so runs the Job again.
    let revision = async || kubectl("get statefulset app-etcd -o jsonpath={.metadata.generation}").await;
    let before = revision().await;
    kubernetes.apply(&helm("template", recovery).await).await.unwrap();
    kubectl("wait job --all --for=condition=complete --timeout=120s").await;
    assert_eq!((password().await.as_str(), signing_key().await, revision().await), ("second", first_key, before));
    assert_eq!(read_key().await, "key\nvalue\n");

    kubectl("delete pvc/data-app-etcd-0 pod/app-etcd-0").await;
    wait_for_log(&kubernetes, "app-etcd-0", "this release has run the cluster").await;
    kubernetes.helm(&["uninstall", "app"]).await.unwrap().success().unwrap();
    wait_for_ready_pods(&kubernetes, 0).await;
    helm("install", "etcd.replicaCount=1").await;
    let line = wait_for_log(&kubernetes, "app-etcd-0", "the PVC data-app-etcd-1 may have data").await;
    kubectl(line.split_once("`kubectl ").unwrap().1.split('`').next().unwrap()).await;
    assert_eq!(read_key().await, "");
}

/// Waits until a pod has logged `text`, and returns that line.
pub(super) async fn wait_for_log(kubernetes: &Kubernetes, pod: &str, text: &str) -> String {
    let attempt = async || {
        let log = kubernetes.kubectl(&["logs", pod, "--tail=20"]).await?.stdout;
        let line = log.lines().find(|line| line.contains(text)).map(str::to_owned);
        Ok(line.map_or(Check::Pending(log), Check::Ready))
    };
    wait::slowly_until(text, TIMEOUT, attempt).await.unwrap()
}

/// Has etcd 3.5 write a key and a root password to `data_dir`, and gives the files to Bitnami's user.
async fn write_with_etcd(data_dir: &Path) {
    let logs = tempfile::tempdir().unwrap();
    let mut etcd = Member::prepare(Flavour::Upstream, "app-etcd-0", logs.path()).unwrap();
    etcd.set_binary(&binaries::etcd_release("3.5").unwrap());
    etcd.flag(format!("--data-dir={}", data_dir.display()));
    etcd.flag(format!("--initial-advertise-peer-urls={PEER_URL}"));
    etcd.start(&format!("app-etcd-0={PEER_URL}")).unwrap();
    etcd.ready().await.unwrap();
    let mut client = etcd.client().await.unwrap();
    client.put("/apisix/routes/1", "old", None).await.unwrap();
    client.user_add("root", "sesame", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    drop(client);
    etcd.terminate().await.unwrap();
    assert!(std::process::Command::new("chown").args(["-R", "1001:0"]).arg(data_dir).status().unwrap().success());
}

/// Waits for exactly `count` Ready pods, and checks that root reads the old key through the Service. Returns the
/// members.
async fn members_with_old_key(kubernetes: &Kubernetes, count: usize) -> Vec<Value> {
    wait_for_ready_pods(kubernetes, count).await;
    let run = async |arguments: &[&str]| as_root(kubernetes, "sesame", arguments).await;
    assert_eq!(run(&["get", "/apisix/routes/1", "--print-value-only"]).await, "old\n");
    let list: Value = serde_json::from_str(&run(&["member", "list", "--write-out=json"]).await).unwrap();
    let members = list["members"].as_array().unwrap().clone();
    assert_eq!(members.len(), count, "{list}");
    members
}

async fn wait_for_ready_pods(kubernetes: &Kubernetes, count: usize) {
    let is_ready = |pod: &Value| is_true(pod, "Ready") && pod["metadata"]["deletionTimestamp"].is_null();
    let are_ready =
        |pods: &Value| pods["items"].as_array().is_some_and(|pods| pods.len() == count && pods.iter().all(is_ready));
    let members = "/api/v1/namespaces/default/pods?labelSelector=app.kubernetes.io%2Fcomponent%3Detcd";
    kubernetes.api().until("Ready pods", TIMEOUT, members, are_ready).await.unwrap();
}

/// Runs etcdctl against the Service until it succeeds, because the endpoints lag behind the pods.
async fn as_root(kubernetes: &Kubernetes, password: &str, arguments: &[&str]) -> String {
    let etcdctl = kubernetes.tool("etcdctl").unwrap().argument(format!("--user=root:{password}"));
    let etcdctl = etcdctl.argument("--endpoints=app-etcd.default.svc.cluster.local:2379");
    let attempt = async || Ok(Check::from_result(etcdctl.run(arguments).await?.success()));
    wait::slowly_until("a response from the Service", TIMEOUT, attempt).await.unwrap()
}
