//! The CRDs must accept the value formats that users know from Kubernetes, cron and etcd.

use quorate_e2e::kubernetes::Kubernetes;
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, items, single_member_spec, text};
use crate::support::store;

const MANIFEST: &str = r#"
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata: {name: sample, namespace: spellings}
spec:
  replicas: 1
  version: v3.7.3
  image: {repository: ghcr.io/quorate/quorate, pullPolicy: Never}
  storage: {size: 1Gi}
  resources: {requests: {cpu: 0.5}}
  etcd: {autoCompaction: {retention: 1h30m}}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdBackupSchedule
metadata: {name: daily, namespace: spellings}
spec:
  clusterName: sample
  schedule: "@daily"
  immediate: true
  worker: {resources: {requests: {cpu: 0.1}}}
  store:
    prefix: with/slash/
    s3: {bucket: backups, endpoint: "http://store.default.svc:7070", credentialsSecret: store}
"#;
const CLUSTER: &str = "etcdclusters/sample";
const SCHEDULE: &str = "etcdbackupschedules/daily";

pub async fn common_value_formats_and_long_names_are_accepted(kubernetes: &Kubernetes) {
    let namespace = Namespace::create(kubernetes, "spellings").await;
    kubernetes.apply(MANIFEST).await.unwrap();
    let cluster = namespace.ready(CLUSTER).await;
    assert_eq!(cluster["status"]["image"], "ghcr.io/quorate/quorate:v3.7.3", "{cluster:#}");
    let pods = namespace.get("pods?labelSelector=quorate.io%2Fmember").await;
    let server = &items(&pods)[0]["spec"]["containers"][0];
    assert_eq!(server["resources"]["requests"]["cpu"], "500m", "{server:#}");
    assert!(server.to_string().contains("--auto-compaction-retention=1h30m"), "{server:#}");
    let backup = namespace.completed(&namespace.last_success("daily").await).await;
    assert!(store::ids(kubernetes, "with/slash").await.contains(text(&backup["status"]["id"])), "{backup:#}");
    assert_eq!(next_hour(namespace).await, 0);

    // Updates must be accepted too: CEL transition rules parse the stored values again.
    kubernetes.apply(&MANIFEST.replace("@daily", "0 0/6 * * *").replace("size: 1Gi", "size: 2Gi")).await.unwrap();
    assert_eq!(next_hour(namespace).await % 6, 0);
    namespace.patch_spec(CLUSTER, json!({"repair": {"auto": "DataLoss"}})).await;
    namespace.ready(CLUSTER).await;

    let long = "b".repeat(77);
    namespace.back_up(&long).await;

    // `512m` means 0.512 bytes, a common typo for `512Mi`. The cluster is paused, so that no pod starts with this
    // request.
    let mistaken = json!({"paused": true, "resources": {"requests": {"memory": "512m"}}});
    namespace.add("EtcdCluster", "mistaken", single_member_spec(mistaken)).await;
    namespace.warning("mistaken", |event: &Value| text(&event["message"]).contains("512Mi")).await;
}

/// Returns the hour of the schedule's next backup, which must be due at a full hour.
async fn next_hour(namespace: Namespace<'_>) -> u8 {
    let schedule = namespace.ready(SCHEDULE).await;
    let (_, time) = text(&schedule["status"]["nextTime"]).split_once('T').unwrap();
    assert!(time[2..].starts_with(":00:00"), "{schedule:#}");
    time[..2].parse().unwrap()
}
