//! A schedule's name is enough for each recovery, and the recovery starts from whatever has the most data.

use quorate_e2e::kubernetes::{OperatorEnv, bucket};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use super::disaster::{CLUSTER, RECORDING_INTERVAL, count, delete_under_writer, wait_until_protected};
use crate::support::namespace::{Namespace, items, merged, single_member_spec, text};

/// Adds a cluster that returns from the store of its schedule. All clusters of a namespace share that store.
async fn add_protected(namespace: Namespace<'_>, name: &str, schedule: &str, more: Value) {
    let bootstrap = json!({"bootstrap": {"auto": {"scheduleName": schedule}}});
    namespace.add("EtcdCluster", name, single_member_spec(merged(bootstrap, more))).await;
    let store = merged(bucket::store(), json!({"prefix": "$(NAMESPACE)"}));
    let recorder = json!({"intervalMs": RECORDING_INTERVAL.as_millis()});
    let spec = json!({"clusterName": name, "store": store, "schedule": "0 0 29 2 *", "recorder": recorder});
    namespace.add("EtcdBackupSchedule", schedule, spec).await;
}

async fn plugin(env: &OperatorEnv, line: &str) -> String {
    let arguments = Vec::from_iter(["--namespace", env.namespace].into_iter().chain(line.split(' ')));
    let plugin = env.kubernetes.plugin(&env.kubernetes.kubeconfig()).unwrap();
    plugin.run(&arguments).await.unwrap().success().unwrap()
}

/// Runs `etcdctl`, and waits until the store has its write. Returns its revision.
async fn record(env: &OperatorEnv, cluster: &str, command: &str) -> i64 {
    let response = plugin(env, &format!("ctl {cluster} {command} --write-out=json")).await;
    let revision = serde_json::from_str::<Value>(&response).unwrap()["header"]["revision"].as_i64().unwrap();
    let is_recorded = async || {
        let listing = plugin(env, &format!("backups {cluster}")).await;
        let is_end = |line: &str| line.trim_end().ends_with(&format!("Z  {revision}"));
        Ok(if listing.lines().any(is_end) { Check::Ready(()) } else { Check::Pending(listing) })
    };
    wait::slowly_until("the recorded write", 120 * RECORDING_INTERVAL, is_recorded).await.unwrap();
    revision
}

pub async fn one_backup_survives_three_deletions_of_the_namespace(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({})).await;
    let first = wait_until_protected(namespace).await;
    let (mut expected, mut backups) = (Vec::new(), Vec::new());
    for prefix in ["first/", "second/", "third/"] {
        expected.push((prefix, delete_under_writer(env, prefix).await));
        // No Job can take another backup.
        Namespace::create(&env.kubernetes, env.namespace).await.set_quota(json!({"count/jobs.batch": "0"})).await;
        add_protected(namespace, "sample", "yearly", json!({})).await;
        let restored = namespace.ready(CLUSTER).await;
        assert_ne!(restored["status"]["clusterId"], first["status"]["clusterId"]);
        backups.push(restored["status"]["restored"]["id"].clone());
        for (prefix, recorded) in &expected {
            assert!(count(env, prefix).await >= *recorded, "{prefix}");
        }
        let records = |schedule: &Value| schedule["status"]["recorder"]["phase"] == "Waiting";
        namespace.until("the recorder", "etcdbackupschedules/yearly", records).await;
    }
    assert!(backups[0].is_string() && backups.iter().all(|id| *id == backups[0]), "{backups:?}");
}

pub async fn fail_back_waits_instead_of_starting_from_stale_pvcs(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({})).await;
    wait_until_protected(namespace).await;
    record(env, "sample", "put first 1").await;
    for object in ["etcdbackupschedules/yearly", CLUSTER] {
        namespace.delete(object).await;
    }
    add_protected(namespace, "standby", "of-standby", json!({})).await;
    namespace.ready("etcdclusters/standby").await;
    record(env, "standby", "put second 2").await;
    for object in ["etcdbackupschedules/of-standby", "etcdclusters/standby"] {
        namespace.delete(object).await;
    }

    add_protected(namespace, "sample", "yearly", json!({})).await;
    let is_stale = |cluster: &Value| text(&cluster["status"]["message"]).contains("a recovery has replaced");
    let waiting = namespace.until("the comparison with the store", CLUSTER, is_stale).await;
    let advice = Vec::from_iter(text(&waiting["status"]["message"]).split('`').nth(1).unwrap().split(' ').skip(1));
    env.kubectl(&advice).await.unwrap().success().unwrap();
    wait_until_protected(namespace).await;
    assert_eq!(namespace.contents("sample").await, "first 1 second 2");
}

pub async fn plugin_lists_undoes_and_restores(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({})).await;
    wait_until_protected(namespace).await;
    let good = record(env, "sample", "put app/key 1").await;
    record(env, "sample", "del app/key").await;
    record(env, "sample", "put later 2").await;
    let backup = namespace.last_success("yearly").await;
    let id = namespace.get(&format!("etcdbackups/{backup}")).await["status"]["id"].take();
    assert!(plugin(env, "backups sample").await.contains(text(&id)));

    let undone = plugin(env, &format!("undo sample --prefix app/ --revision {good} --yes")).await;
    assert!(undone.contains("the undo is complete: 1 keys recreated"), "{undone}");
    assert_eq!(namespace.contents("sample").await, "app/key 1 later 2");
    plugin(env, &format!("restore sample --revision {good} --yes --wait")).await;
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.contents("sample").await, "app/key 1");
}

pub async fn survivor_is_compared_with_the_store(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({"replicas": 3})).await;
    let cluster = wait_until_protected(namespace).await;
    record(env, "sample", "put key 1").await;
    for lost in [0, 1].map(|at| text(&cluster["status"]["members"][at]["name"])) {
        for object in [format!("persistentvolumeclaims/data-{lost}"), format!("pods/{lost}")] {
            env.kubectl(&["delete", &object, "--wait=false"]).await.unwrap().success().unwrap();
        }
    }
    let consent = format!("{}-1", text(&cluster["status"]["clusterId"]));
    namespace.patch_spec(CLUSTER, json!({"recovery": {"consent": consent}})).await;
    namespace.until("the recovery", CLUSTER, |cluster| cluster["status"]["recovery"]["isDone"] == true).await;
    let jobs = namespace.get("jobs").await;
    let has_compared =
        |job: &Value| text(&job["metadata"]["name"]).contains("-compare-") && job["status"]["succeeded"] == 1;
    assert!(items(&jobs).iter().any(has_compared), "{jobs:#}");
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.contents("sample").await, "key 1");
}
