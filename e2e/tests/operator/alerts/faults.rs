//! Fires the alerts by real faults. Neither the chart's values nor the clusters enable any monitoring.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;

use hyper::Method;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::TestCa;
use quorate_e2e::kubernetes::{Image, Kubernetes, bucket};
use serde_json::{Value, json};

use super::prometheus::Prometheus;
use super::rules::{CASES, name_and_labels};
use crate::install::chart::HelmEnv;
use crate::support::namespace::{Namespace, condition, items, merged, one_shot_schedule, single_member_spec, text};
use crate::support::{etcdctl, scenario, store};
use crate::tls::tls_secret;

const CLUSTER: &str = "etcdclusters/sample";
/// A backup is too old after a minute, and the 30 days of [`TestCa`]'s certificates are too short.
const VALUES: &str = "replicas=1,metrics.rules.backupAgeSeconds=60,metrics.rules.certificateExpirySeconds=3000000";

async fn until_firing(prometheus: &Prometheus<'_>, namespace: Namespace<'_>, alerts: &[&str]) {
    for alert in alerts {
        prometheus.until_firing(alert, &format!(r#"namespace="{}",cluster="sample""#, namespace.name)).await;
    }
}

/// Creates the cluster, and waits until the alerts of its bootstrap have ended.
async fn healthy_cluster(prometheus: &Prometheus<'_>, namespace: Namespace<'_>, spec: Value) -> Value {
    let cluster = namespace.cluster("sample", spec).await;
    let own = format!(r#"namespace="{}""#, namespace.name);
    // etcd's own alerts select such jobs.
    prometheus.until(&format!(r#"up{{{own},job=~".*etcd.*"}} == 1"#)).await;
    until_firing(prometheus, namespace, &["QuorateClusterHasNoBackups"]).await;
    let others = r#"alertname!~"QuorateClusterHasNoBackups|QuorateQuorumOnOneNode""#;
    prometheus.until(&format!("absent(ALERTS{{{own},{others}}})")).await;
    cluster
}

async fn break_resources(prometheus: &Prometheus<'_>, kubernetes: &Kubernetes) {
    let namespace = Namespace::empty(kubernetes, "resources").await;
    namespace.post("secrets", json!({"metadata": {"name": "sample-ca"}})).await;
    let too_many = serde_json::Map::from_iter((0..40_000).map(|key| (format!("k{key}"), json!(""))));
    namespace.add("EtcdCluster", "large", json!({"podTemplate": {"labels": too_many}})).await;
    prometheus.until_firing("QuorateResourceUndecodable", "").await;
    namespace.add("EtcdCluster", "sample", single_member_spec(json!({}))).await;
    prometheus.until_firing("QuorateOperatorFails", "").await;
    for cluster in ["etcdclusters/large", CLUSTER] {
        namespace.delete(cluster).await;
    }
}

async fn fill_database(prometheus: &Prometheus<'_>, kubernetes: &Kubernetes) {
    let namespace = Namespace::empty(kubernetes, "full").await;
    let policy = json!({"quotas": [{"prefix": "few/", "maxKeys": 1}]});
    healthy_cluster(prometheus, namespace, json!({"etcd": {"quotaBackendBytes": 16 << 20}, "policy": policy})).await;
    let put =
        async |key: &str, value: &str| etcdctl::run(kubernetes, "sample", namespace.name, &["put", key, value]).await;
    for key in ["few/1", "few/2"] {
        put(key, "").await;
    }
    until_firing(prometheus, namespace, &["QuorateQuotaNearlyFull"]).await;
    prometheus.until("quorate_rule_refusals_total").await;
    assert_ne!(put("few/2", "").await.code, 0);
    until_firing(prometheus, namespace, &["QuorateRuleRefuses"]).await;
    namespace.patch_spec(CLUSTER, json!({"etcd": {"extraArgs": ["--audit-log-path=/dev/full"]}})).await;
    namespace.ready(CLUSTER).await;
    put("key", "value").await;
    until_firing(prometheus, namespace, &["QuorateAuditStalled"]).await;
    let value = String::from_iter((0..120 << 10).map(|_| char::from(rand::random_range(b'a'..=b'z'))));
    for key in 0.. {
        let output = put(&key.to_string(), &value).await;
        if output.code != 0 {
            assert!(output.stderr.contains("space exceeded"), "{output:?}");
            break;
        }
    }
    until_firing(prometheus, namespace, &["QuorateDatabaseNearlyFull", "QuorateDatabaseFull"]).await;

    namespace.patch_spec(CLUSTER, json!({"resources": {"limits": {"memory": "8Mi"}}})).await;
    let alerts = ["QuorateMemberOutOfMemory", "QuorateClusterUnavailable", "QuorateMembersMissing"];
    until_firing(prometheus, namespace, &[&alerts[..], &["QuorateClusterNotReady"]].concat()).await;
    namespace.delete(CLUSTER).await;
}

async fn break_backups(prometheus: &Prometheus<'_>, kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "backups").await;
    healthy_cluster(prometheus, namespace, json!({})).await;
    // The ResourceQuota leaves no PVC for the drill.
    let rehearsal = json!({"schedule": "* * * * *", "deadlineSeconds": 30});
    let spec = one_shot_schedule(json!({"recorder": {}, "rehearsal": rehearsal}));
    namespace.add("EtcdBackupSchedule", "rare", spec).await;
    let s3 = merged(bucket::store()["s3"].take(), json!({"bucket": "absent"}));
    let spec = one_shot_schedule(json!({"schedule": "* * * * *", "store": {"s3": s3}, "retries": 0}));
    namespace.add("EtcdBackupSchedule", "failing", spec).await;
    namespace.set_quota(json!({"persistentvolumeclaims": "1"})).await;
    let elsewhere = merged(bucket::store(), json!({"prefix": "mistyped"}));
    namespace.patch_spec(CLUSTER, json!({"bootstrap": {"auto": {"store": elsewhere}}})).await;
    let alerts = ["QuorateClusterNotRestorable", "QuorateBackupOverdue", "QuorateBackupsFail", "QuorateBackupTooOld"];
    until_firing(prometheus, namespace, &[&alerts[..], &["QuorateRehearsalFailed"]].concat()).await;
    for schedule in ["rare", "failing"] {
        namespace.delete(&format!("etcdbackupschedules/{schedule}")).await;
    }
    namespace.delete(CLUSTER).await;
}

/// The operator would mend the gap with a backup at once, so a ResourceQuota allows no Job.
async fn compact_unrecorded_changes(prometheus: &Prometheus<'_>, kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "gap").await;
    namespace.cluster("sample", json!({})).await;
    namespace.add("EtcdBackupSchedule", "rare", one_shot_schedule(json!({"recorder": {}}))).await;
    let records = |schedule: &Value| condition(schedule, "Recording")["status"] == "True";
    namespace.until("the recorder", "etcdbackupschedules/rare", records).await;

    namespace.set_quota(json!({"count/jobs.batch": "0", "pods": "0"})).await;
    let pods = namespace.get("pods").await;
    let recorder = items(&pods).iter().find(|pod| pod["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet");
    namespace.delete(&format!("pods/{}", text(&recorder.unwrap()["metadata"]["name"]))).await;
    for value in ["2", "3", "4"] {
        namespace.put("sample", "key", value).await;
    }
    etcdctl::etcdctl(kubernetes, "sample", namespace.name, &["compaction", "4"]).await;
    namespace.patch_spec("resourcequotas/quota", json!({"hard": {"pods": null}})).await;
    until_firing(prometheus, namespace, &["QuorateBackupGap"]).await;
    namespace.delete("etcdbackupschedules/rare").await;
    namespace.delete(CLUSTER).await;
}

async fn corrupt_member(prometheus: &Prometheus<'_>, kubernetes: &Kubernetes) {
    let namespace = Namespace::empty(kubernetes, "corrupt").await;
    let cluster = healthy_cluster(prometheus, namespace, json!({"replicas": 3})).await;
    until_firing(prometheus, namespace, &["QuorateQuorumOnOneNode"]).await;
    for key in ["a", "b", "c"] {
        namespace.put("sample", key, &key.repeat(8192)).await;
    }
    let members = cluster["status"]["members"].as_array().unwrap();
    let name = text(&members.iter().find(|member| member["role"] == "Follower").unwrap()["name"]);
    let pvc = namespace.get(&format!("persistentvolumeclaims/data-{name}")).await;
    let dirs = [1, 2].map(|node| kubernetes.node(node).volumes().join(text(&pvc["spec"]["volumeName"])));
    let files = dirs.iter().flat_map(|dir| std::fs::read_dir(dir.join("data/member/wal"))).flatten();
    let segment = files.map(|file| file.unwrap().path()).filter(|file| file.extension() == Some("wal".as_ref())).max();
    std::fs::File::options().write(true).open(segment.unwrap()).unwrap().write_all_at(&[0x55; 4096], 8192).unwrap();
    namespace.delete(&format!("pods/{name}")).await;
    until_firing(prometheus, namespace, &["QuorateDataCorrupt", "QuorateMemberReplaced"]).await;
    namespace.ready(CLUSTER).await;

    let mut ca = TestCa::new(kubernetes.dir(), "brief").unwrap();
    let names = ["*.sample-peers", "sample-peers"].map(|host| format!("{host}.corrupt.svc"));
    namespace.post("secrets", tls_secret("peer", &mut ca, "peer", names.into())).await;
    namespace.patch_spec(CLUSTER, json!({"tls": {"peer": {"mode": "Secret", "secret": "peer"}}})).await;
    prometheus.until_firing("QuorateCertificateExpiring", r#"secret="sample-peer-tls""#).await;
    assert_eq!(prometheus.query(r#"ALERTS{alertname="QuorateCertificateExpiring"}"#).await.len(), 1);
    namespace.ready(CLUSTER).await;
}

async fn break_operator(prometheus: &Prometheus<'_>, env: &HelmEnv) {
    let values = [VALUES, "memberImage=quorate.test/missing:e2e"];
    env.install_operator("upgrade", "quorate-operator", "quorate-system", &values).await;
    prometheus.until_firing("QuorateUpdateFailed", r#"namespace="corrupt""#).await;

    prometheus.until(r#"absent(ALERTS{alertname=~"QuorateNobodyLeads|QuorateOperatorNotReady"})"#).await;
    let scale = ["scale", "--namespace=quorate-system", "deployment/quorate-operator", "--replicas"];
    env.kubectl(&[&scale[..], &["0"]].concat()).await;
    prometheus.until_firing("QuorateNobodyLeads", "").await;
    let (api, role) = (env.kubernetes.api(), "/apis/rbac.authorization.k8s.io/v1/clusterroles/quorate-operator");
    api.expect(Method::PATCH, role, Some(&json!({"rules": []}))).await.unwrap();
    env.kubectl(&[&scale[..], &["1"]].concat()).await;
    prometheus.until_firing("QuorateOperatorNotReady", "").await;
}

/// Checks that every alert has fired, and that the series which promtool gets are like the real ones.
async fn check_cases(prometheus: &Prometheus<'_>) {
    let fired = prometheus.query(r#"last_over_time(ALERTS{alertstate="firing"}[1h])"#).await;
    let fired = BTreeSet::from_iter(fired.iter().map(|labels| text(&labels["alertname"])));
    assert_eq!(fired, CASES.iter().map(|(alert, _)| *alert).collect());
    for (name, labels) in CASES.iter().flat_map(|(_, series)| *series).map(name_and_labels) {
        let labels = Vec::from_iter(labels.iter().map(|label| format!(r#"{}!="""#, label.split('=').next().unwrap())));
        let series = format!("{name}{{{}}}", labels.join(","));
        assert!(!prometheus.query(&format!("last_over_time({series}[1h])")).await.is_empty(), "no scrape has {series}");
    }
}

#[tokio::test]
async fn prometheus_fires_the_alerts_of_a_default_installation_on_real_faults() {
    let images = [Image::server(Flavour::under_test()), Image::Operator].into_iter().chain(bucket::IMAGES);
    let builder = images.fold(Kubernetes::builder().nodes(2), |builder, image| builder.image(image));
    let env = HelmEnv { kubernetes: builder.start().await.unwrap() };
    let kubernetes = &env.kubernetes;
    let prometheus = Prometheus::start(kubernetes).await;
    env.namespace("quorate-system").await;
    env.install_operator("install", "quorate-operator", "quorate-system", &[VALUES]).await;
    store::start(kubernetes).await;

    let of_clusters = scenario::run(
        usize::MAX,
        vec![
            ("backups", Box::pin(break_backups(&prometheus, kubernetes))),
            ("database", Box::pin(fill_database(&prometheus, kubernetes))),
            ("gap", Box::pin(compact_unrecorded_changes(&prometheus, kubernetes))),
            ("member", Box::pin(corrupt_member(&prometheus, kubernetes))),
        ],
    );
    scenario::run(
        1,
        vec![
            ("resources", Box::pin(break_resources(&prometheus, kubernetes))),
            ("clusters", Box::pin(of_clusters)),
            ("operator", Box::pin(break_operator(&prometheus, &env))),
            ("cases", Box::pin(check_cases(&prometheus))),
        ],
    )
    .await;
}
