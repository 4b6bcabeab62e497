//! Applies the same manifests on the first day and after each disaster.

use std::time::{Duration, Instant};

use etcd_client::GetOptions;
use quorate_e2e::kubernetes::{OperatorEnv, bucket};
use serde_json::{Value, json};

use crate::support::namespace::{Namespace, condition, resource, single_member_spec, text};
use crate::support::writer::THINK_TIME;

pub(super) const CLUSTER: &str = "etcdclusters/sample";
const SCHEDULE: &str = "etcdbackupschedules/yearly";
pub(super) const RECORDING_INTERVAL: Duration = Duration::from_secs(1);
/// Each is an age recipient and its identity.
const OLD_KEY: (&str, &str) = (
    "age1mq6lu0q7phlhvnkp0xjh9vd2gdq8xxlq4xj2ar2kue70cx3eudvsy23rah",
    "AGE-SECRET-KEY-1KN8QJUFW70WNJS455PQMTWQV4NUL45QEFYDU2RMQFYDN0NF2X96SP0LU67",
);
const NEW_KEY: (&str, &str) = (
    "age1d6snqg3dng5vtu57xf05vluha932w42aqp4rg39204evgkgucupq5jl93x",
    "AGE-SECRET-KEY-1CZ4G3PWRTKP698XUTLSXSWM6LW4KV6W7GKYFK7Z6NWTXJCN9Q9DSFGNXSN",
);

async fn apply_manifests(env: &OperatorEnv, (recipient, identity): (&str, &str)) {
    let key = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "stringData": {"identity": identity}});
    let encryption = json!({"recipients": [recipient], "identitySecret": "key"});
    let cluster =
        single_member_spec(json!({"bootstrap": {"auto": {"store": bucket::store(), "encryption": encryption}}}));
    let recorder = json!({"intervalMs": RECORDING_INTERVAL.as_millis()});
    let schedule = json!({
        "clusterName": "sample", "store": bucket::store(), "schedule": "0 0 29 2 *", "recorder": recorder,
        "encryption": encryption,
    });
    for object in [key, resource("EtcdCluster", "sample", cluster), resource("EtcdBackupSchedule", "yearly", schedule)]
    {
        env.apply(&object.to_string()).await.unwrap();
    }
}

pub(super) async fn wait_until_protected(namespace: Namespace<'_>) -> Value {
    let cluster = namespace.ready(CLUSTER).await;
    let is_met = |schedule: &Value| {
        let backed_up = text(&schedule["status"]["lastSuccess"]["finished"]);
        condition(schedule, "RecoveryPointMet")["status"] == "True"
            && schedule["status"]["observedGeneration"] == schedule["metadata"]["generation"]
            && backed_up >= text(&cluster["metadata"]["creationTimestamp"])
    };
    namespace.until("a backup of this cluster", SCHEDULE, is_met).await;
    cluster
}

/// Deletes the namespace under a writer. Returns how many of its puts must have been recorded.
pub(super) async fn delete_under_writer(env: &OperatorEnv, prefix: &'static str) -> i64 {
    let (netns, dial) = (env.netns_runtime().unwrap(), env.dial("sample").await.unwrap());
    let (sender, mut acknowledged) = tokio::sync::watch::channel(Vec::new());
    let write = async move {
        for number in 0.. {
            let Ok(mut client) = dial.connect(0).await else { continue };
            if client.put(format!("{prefix}{number:06}"), "", None).await.is_ok() {
                sender.send_modify(|times| times.push(Instant::now()));
            }
            tokio::time::sleep(THINK_TIME).await;
        }
    };
    let writer = netns.enter(|| tokio::spawn(write));
    acknowledged.wait_for(|times| times.len() >= 60).await.unwrap();
    let disaster = Instant::now();
    Namespace::of(env).remove().await;
    writer.abort();
    let count = acknowledged.borrow().iter().filter(|time| **time + RECORDING_INTERVAL < disaster).count();
    i64::try_from(count).unwrap()
}

pub(super) async fn count(env: &OperatorEnv, prefix: &'static str) -> i64 {
    let dial = env.dial("sample").await.unwrap();
    // This also waits for the Service's endpoint.
    Namespace::of(env).put("sample", "probe", "").await;
    let options = Some(GetOptions::new().with_prefix().with_count_only());
    let read = async move { dial.connect(0).await.unwrap().get(prefix, options).await.unwrap().count() };
    env.netns_runtime().unwrap().run(read).await.unwrap()
}

pub async fn same_manifests_bring_cluster_back_from_pvcs_and_from_store(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    // Without a recorder, a schedule doesn't poll.
    let mut other = json!({"clusterName": "sample", "store": bucket::store(), "schedule": "0 0 29 2 *"});
    other["store"]["prefix"] = json!("$(NAMESPACE)/other");
    namespace.add("EtcdBackupSchedule", "other", other).await;
    apply_manifests(env, OLD_KEY).await;
    let empty = wait_until_protected(namespace).await;
    let is_met = |other: &Value| {
        ["RecoveryPointMet", "AutoRestorable"].map(|type_| condition(other, type_)["status"] == "True") == [true; 2]
    };
    namespace.until("the other schedule's backup", "etcdbackupschedules/other", is_met).await;
    assert!(empty["status"]["restored"].is_null(), "{empty:#}");
    let first = delete_under_writer(env, "first/").await;

    // The cluster waits while the store refuses it.
    Namespace::empty(&env.kubernetes, env.namespace).await;
    let wrong = json!({"accessKeyId": bucket::KEY_ID, "secretAccessKey": "wrong"});
    namespace.post("secrets", json!({"metadata": {"name": "store"}, "stringData": wrong})).await;
    apply_manifests(env, OLD_KEY).await;
    let names_cause = |cluster: &Value| text(&cluster["status"]["message"]).contains("SignatureDoesNotMatch");
    let waiting = namespace.until("the cause", CLUSTER, names_cause).await;
    assert!(waiting["status"]["clusterId"].is_null(), "{waiting:#}");
    namespace.delete("secrets/store").await;
    namespace.add_bucket_credentials().await;
    wait_until_protected(namespace).await;
    let kept = count(env, "first/").await;
    assert!(kept >= first, "{kept} of {first}");
    let second = delete_under_writer(env, "second/").await;

    Namespace::create(&env.kubernetes, env.namespace).await;
    apply_manifests(env, OLD_KEY).await;
    let restored = wait_until_protected(namespace).await;
    assert_eq!(count(env, "first/").await, kept);
    assert!(count(env, "second/").await >= second);

    // Retained PVCs come before the store.
    namespace.delete(CLUSTER).await;
    apply_manifests(env, OLD_KEY).await;
    let from_pvcs = wait_until_protected(namespace).await;
    assert_eq!(from_pvcs["status"]["clusterId"], restored["status"]["clusterId"]);
    assert_eq!(count(env, "first/").await, kept);

    // That cluster has the same ID, and its backups continue the earlier ones. They need only the newest key.
    apply_manifests(env, NEW_KEY).await;
    wait_until_protected(namespace).await;
    let third = delete_under_writer(env, "third/").await;
    Namespace::create(&env.kubernetes, env.namespace).await;
    apply_manifests(env, NEW_KEY).await;
    wait_until_protected(namespace).await;
    assert!(count(env, "third/").await >= third);
    namespace.patch_spec(CLUSTER, json!({"bootstrap": null})).await;
    namespace.ready(CLUSTER).await;
}
