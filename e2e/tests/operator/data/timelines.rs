//! A schedule's name is enough for each recovery, and the recovery starts from whatever has the most data.

use std::path::PathBuf;
use std::process::Command;

use quorate_e2e::client::ctl::Output;
use quorate_e2e::kubernetes::{OperatorEnv, bucket};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use super::disaster::{CLUSTER, RECORDING_INTERVAL, count, delete_under_writer, wait_until_protected};
use crate::support::namespace::{Namespace, is_current, items, merged, single_member_spec, text};

/// Adds a cluster that returns from the store of its schedule. All clusters of a namespace share that store.
async fn add_protected(namespace: Namespace<'_>, name: &str, schedule: &str, more: Value) {
    let bootstrap = json!({"bootstrap": {"auto": {"scheduleName": schedule}}});
    namespace.add("EtcdCluster", name, single_member_spec(merged(bootstrap, more))).await;
    let store = merged(bucket::store(), json!({"prefix": "$(NAMESPACE)"}));
    let recorder = json!({"intervalMs": RECORDING_INTERVAL.as_millis()});
    let spec = json!({"clusterName": name, "store": store, "schedule": "0 0 29 2 *", "recorder": recorder});
    namespace.add("EtcdBackupSchedule", schedule, spec).await;
}

async fn try_plugin(env: &OperatorEnv, line: &str) -> Output {
    let arguments = Vec::from_iter(["--namespace", env.namespace].into_iter().chain(line.split(' ')));
    env.kubernetes.plugin(&env.kubernetes.kubeconfig()).unwrap().run(&arguments).await.unwrap()
}

async fn plugin(env: &OperatorEnv, line: &str) -> String {
    try_plugin(env, line).await.success().unwrap()
}

/// A copy of an idle member's volume.
struct VolumeSnapshot {
    volume: PathBuf,
    copy: PathBuf,
}

impl VolumeSnapshot {
    async fn take(env: &OperatorEnv, member: &str) -> Self {
        let pvc = Namespace::of(env).get(&format!("persistentvolumeclaims/data-{member}")).await;
        let volume = env.kubernetes.node(1).volumes().join(text(&pvc["spec"]["volumeName"]));
        let copy = volume.with_extension("copy");
        assert!(Command::new("cp").arg("--archive").args([&volume, &copy]).status().unwrap().success());
        Self { volume, copy }
    }

    /// The member's pod must be gone.
    fn revert(self) {
        let [data, copy] = [self.volume, self.copy].map(|dir| dir.join("data"));
        std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(copy, &data)).unwrap();
    }
}

async fn until_members_are_gone(namespace: Namespace<'_>) {
    let pods = "pods?labelSelector=quorate.io/member";
    namespace.until("the end of the members", pods, |pods| items(pods).is_empty()).await;
}

/// Runs `etcdctl`, and waits until the schedule's store has its write. Returns its revision.
async fn record(env: &OperatorEnv, cluster: &str, schedule: &str, command: &str) -> i64 {
    let response = plugin(env, &format!("ctl {cluster} {command} --write-out=json")).await;
    let revision = serde_json::from_str::<Value>(&response).unwrap()["header"]["revision"].as_i64().unwrap();
    let is_recorded = async || {
        let listing = plugin(env, &format!("backups {cluster} --schedule {schedule}")).await;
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
    record(env, "sample", "yearly", "put first 1").await;
    for object in ["etcdbackupschedules/yearly", CLUSTER] {
        namespace.delete(object).await;
    }
    add_protected(namespace, "standby", "of-standby", json!({})).await;
    namespace.ready("etcdclusters/standby").await;
    record(env, "standby", "of-standby", "put second 2").await;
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

pub async fn pvcs_from_a_volume_snapshot_serve_no_client_while_the_store_has_more(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({})).await;
    let cluster = wait_until_protected(namespace).await;
    let member = text(&cluster["status"]["members"][0]["name"]);
    let snapshot = VolumeSnapshot::take(env, member).await;
    let stored = record(env, "sample", "yearly", "put later 1").await;
    let delete = async || {
        for object in ["etcdbackupschedules/yearly", CLUSTER] {
            namespace.delete(object).await;
        }
        until_members_are_gone(namespace).await;
    };
    delete().await;
    snapshot.revert();

    add_protected(namespace, "sample", "yearly", json!({})).await;
    let reason = format!("the store has revision {stored}");
    let is_stale = |cluster: &Value| text(&cluster["status"]["message"]).contains(&reason);
    namespace.until("the comparison with the store", CLUSTER, is_stale).await;
    assert!(items(&namespace.get("pods?labelSelector=quorate.io/voter=true").await).is_empty());
    let remembers = |pvc: &Value| pvc["metadata"]["annotations"]["quorate.io/found-at-revision"] == "1";
    namespace.until("the revision of the PVC", &format!("persistentvolumeclaims/data-{member}"), remembers).await;
    delete().await;
    let bootstrap = json!({"bootstrap": {"restore": {"scheduleName": "yearly"}}});
    add_protected(namespace, "sample", "yearly", bootstrap).await;
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.contents("sample").await, "later 1");
}

pub async fn plugin_lists_undoes_and_restores(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({})).await;
    wait_until_protected(namespace).await;
    let good = record(env, "sample", "yearly", "put app/key 1").await;
    record(env, "sample", "yearly", "del app/key").await;
    record(env, "sample", "yearly", "put later 2").await;
    let backup = namespace.last_success("yearly").await;
    let id = namespace.get(&format!("etcdbackups/{backup}")).await["status"]["id"].take();
    assert!(plugin(env, "backups sample").await.contains(text(&id)));

    let undo = format!("undo sample --prefix app/ --revision {good}");
    let unconfirmed = try_plugin(env, &undo).await;
    assert!(unconfirmed.code == 1 && unconfirmed.stderr.contains("needs a confirmation"), "{unconfirmed:?}");
    namespace.until("no unconfirmed undo", "etcdrestores", |all| items(all).is_empty()).await;
    let undone = plugin(env, &format!("{undo} --yes")).await;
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
    record(env, "sample", "yearly", "put key 1").await;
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

/// Another schedule comes first by its name, and has only an old backup.
pub async fn survivor_that_lags_behind_one_of_the_stores_waits_for_a_restore(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({"replicas": 3})).await;
    let store = merged(bucket::store(), json!({"prefix": "another-of-$(NAMESPACE)"}));
    let spec = json!({"clusterName": "sample", "store": store, "schedule": "0 0 29 2 *"});
    namespace.add("EtcdBackupSchedule", "another", spec).await;
    let cluster = wait_until_protected(namespace).await;
    namespace.last_success("another").await;
    let [survivor, lost @ ..] = [0, 1, 2].map(|at| text(&cluster["status"]["members"][at]["name"]));
    let snapshot = VolumeSnapshot::take(env, survivor).await;
    record(env, "sample", "yearly", "put later 1").await;
    namespace.patch_spec(CLUSTER, json!({"paused": true})).await;
    namespace.until("the pause", CLUSTER, is_current).await;
    env.kubectl(&["delete", "pods", "--selector=quorate.io/member"]).await.unwrap().success().unwrap();
    for member in lost {
        let pvc = format!("persistentvolumeclaims/data-{member}");
        env.kubectl(&["delete", &pvc, "--wait=false"]).await.unwrap().success().unwrap();
    }
    snapshot.revert();

    let consent = format!("{}-1", text(&cluster["status"]["clusterId"]));
    namespace.patch_spec(CLUSTER, json!({"paused": false, "recovery": {"consent": consent}})).await;
    let names_store = |cluster: &Value| text(&cluster["status"]["message"]).contains("origin.scheduleName: yearly");
    namespace.until("the comparison with the stores", CLUSTER, names_store).await;
    plugin(env, "restore sample --schedule yearly --yes --wait").await;
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.contents("sample").await, "later 1");
}

pub async fn one_of_three_retained_pvcs_is_recovered_with_consent(env: &mut OperatorEnv) {
    let namespace = Namespace::of(env);
    add_protected(namespace, "sample", "yearly", json!({"replicas": 3})).await;
    let cluster = wait_until_protected(namespace).await;
    record(env, "sample", "yearly", "put key 1").await;
    // This entry tells the WALs that the put is committed.
    plugin(env, "ctl sample lease grant 3600").await;
    namespace.delete(CLUSTER).await;
    until_members_are_gone(namespace).await;
    for lost in [0, 1].map(|at| text(&cluster["status"]["members"][at]["name"])) {
        namespace.delete(&format!("persistentvolumeclaims/data-{lost}")).await;
    }

    let more =
        json!({"bootstrap": {"auto": {"scheduleName": "yearly"}}, "repair": {"memberUnreachableAfterSeconds": 10}});
    namespace.add("EtcdCluster", "sample", single_member_spec(more)).await;
    let consent = format!("{}-1", text(&cluster["status"]["clusterId"]));
    let asks = |cluster: &Value| text(&cluster["status"]["message"]).contains(&consent);
    namespace.until("the question for a consent", CLUSTER, asks).await;
    namespace.patch_spec(CLUSTER, json!({"recovery": {"consent": consent}})).await;
    namespace.ready(CLUSTER).await;
    assert_eq!(namespace.contents("sample").await, "key 1");
}
