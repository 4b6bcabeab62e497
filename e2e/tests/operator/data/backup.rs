//! Tests scheduled backups to S3, retention, restore drills, point-in-time recovery (PITR) and in-place restores.

use std::time::Duration;

use hyper::Method;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{OperatorEnv, bucket};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::install::kstatus::{KstatusChecker, TERMINATING};
use crate::support::etcdctl::etcdctl_in;
use crate::support::namespace::{Namespace, resource, single_member_spec};
use crate::support::store;

fn cluster(name: &str, more: Value) -> Value {
    resource("EtcdCluster", name, single_member_spec(more))
}

async fn apply(env: &OperatorEnv, object: &Value) {
    env.apply(&object.to_string()).await.unwrap();
}

async fn until(env: &OperatorEnv, what: &str, path: &str, predicate: impl Fn(&Value) -> bool) -> Value {
    env.kubernetes.api().until(what, CONVERGE_TIMEOUT, &env.path(path), predicate).await.unwrap()
}

/// Returns the default prefix of the cluster `sample` in the bucket.
fn prefix(env: &OperatorEnv) -> String {
    format!("{}/sample", env.namespace)
}

fn phase(wanted: &'static str) -> impl Fn(&Value) -> bool {
    move |object| object["status"]["phase"] == wanted
}

/// Returns all completed backups.
async fn completed(env: &OperatorEnv) -> Vec<Value> {
    let list = env.kubernetes.api().expect(Method::GET, &env.path("etcdbackups"), None).await.unwrap();
    let all = list["items"].as_array().unwrap().iter();
    all.filter(|backup| backup["status"]["phase"] == "Completed").cloned().collect()
}

async fn put(env: &OperatorEnv, name: &str, key: &str, value: &str) {
    assert_eq!(etcdctl_in(env, name, &["put", key, value]).await, "OK\n");
}

async fn get(env: &OperatorEnv, name: &str, key: &str) -> String {
    etcdctl_in(env, name, &["get", key, "--print-value-only"]).await
}

/// Waits until the PITR recorder has uploaded the change log up to this revision.
async fn wait_recorded(env: &OperatorEnv, revision: i64) {
    let netns = env.netns_runtime().unwrap();
    let pods = env.path("pods?labelSelector=quorate.io%2Fschedule%3Doften");
    wait::slowly_until("the recorder", CONVERGE_TIMEOUT, async || {
        let pods = env.kubernetes.api().expect(Method::GET, &pods, None).await?;
        let address = pods["items"][0]["status"]["podIP"].as_str().unwrap_or_default().to_owned();
        let body = netns.run(async move { recorder_status(&address).await }).await?;
        let status: Value = serde_json::from_str(&body).unwrap_or_default();
        let reached = status["recordedTo"]["revision"].as_i64().unwrap_or_default();
        Ok(if reached >= revision { Check::Ready(()) } else { Check::Pending(body) })
    })
    .await
    .unwrap();
}

async fn recorder_status(address: &str) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let Ok(mut stream) = tokio::net::TcpStream::connect((address, 8081)).await else { return String::new() };
    let request = "GET /status HTTP/1.1\r\nhost: recorder\r\nconnection: close\r\n\r\n";
    let mut response = String::new();
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await
    };
    let _ = tokio::time::timeout(Duration::from_secs(2), exchange).await; // After a timeout, the part that was received is used.
    response.split("\r\n\r\n").nth(1).unwrap_or_default().to_owned()
}

async fn revision(env: &OperatorEnv, name: &str) -> i64 {
    let output = etcdctl_in(env, name, &["get", "none", "--write-out=json"]).await;
    serde_json::from_str::<Value>(&output).unwrap()["header"]["revision"].as_i64().unwrap()
}

pub async fn scheduled_backups_support_retention_pitr_and_restore(env: &mut OperatorEnv) {
    let kstatus = KstatusChecker::in_namespace(env);
    apply(env, &cluster("sample", json!({}))).await;
    env.wait_running("sample", 1).await.unwrap();
    for number in 0..20 {
        put(env, "sample", &format!("kept/{number}"), "before").await;
    }
    let lease = etcdctl_in(env, "sample", &["lease", "grant", "4000"]).await;
    let lease = lease.split(' ').nth(1).unwrap().to_owned();
    etcdctl_in(env, "sample", &["put", "leased", "x", &format!("--lease={lease}")]).await;

    check_invalid_then_valid_schedule(env).await;
    check_pitr(env).await;

    // The schedule takes a backup every minute, and retention keeps the last two.
    put(env, "sample", "last", "word").await;
    let wanted = revision(env, "sample").await;
    let newest = |schedule: &Value| {
        let success = &schedule["status"]["lastSuccess"];
        success["revision"].as_i64() >= Some(wanted) && schedule["status"]["successes"].as_i64() >= Some(3)
    };
    let what = "three backups";
    let last = env
        .kubernetes
        .api()
        .until(what, 2 * CONVERGE_TIMEOUT, &env.path("etcdbackupschedules/often"), newest)
        .await
        .unwrap();
    assert_eq!(last["status"]["backups"], 2, "{last:#}");
    let drill_passed = |schedule: &Value| schedule["status"]["rehearsal"]["lastPassed"].is_string();
    let drilled = until(env, "a restore drill", "etcdbackupschedules/often", drill_passed).await;
    let conditions = drilled["status"]["conditions"].as_array().unwrap();
    assert!(conditions.iter().any(|one| one["type"] == "Rehearsed" && one["status"] == "True"), "{drilled:#}");
    // Retention may have deleted earlier backups during the drill.
    let name = drilled["status"]["lastSuccess"]["name"].as_str().unwrap().to_owned();
    let backup =
        env.kubernetes.api().expect(Method::GET, &env.path(&format!("etcdbackups/{name}")), None).await.unwrap();
    assert!(completed(env).await.len() <= 3);
    check_restore_drill_cleanup(env).await;

    // The cluster and its PVCs are deleted. A single manifest must restore it.
    env.kubernetes.api().expect(Method::DELETE, &env.path("etcdclusters/sample"), None).await.unwrap();
    env.wait_deleted(&env.path("etcdclusters/sample")).await.unwrap();
    let delete = ["delete", "persistentvolumeclaims", "--selector=quorate.io/cluster=sample", "--wait=true"];
    env.kubectl(&delete).await.unwrap().success().unwrap();
    let again = json!({"replicas": 3, "bootstrap": {"restore": {"backupName": name, "bumpRevision": 0}}});
    apply(env, &cluster("sample", again)).await;
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(get(env, "sample", "last").await, "word\n");
    assert_eq!(Some(revision(env, "sample").await), backup["status"]["revision"].as_i64());
    let leased = etcdctl_in(env, "sample", &["lease", "timetolive", &lease, "--keys"]).await;
    assert!(leased.contains("granted with TTL(4000s)") && leased.contains("attached keys([leased])"), "{leased}");
    let of_schedules = ["Invalid", "Running", "Waiting", "Suspended"].map(|phase| ("EtcdBackupSchedule", phase));
    kstatus.check(&of_schedules).await;
}

async fn check_invalid_then_valid_schedule(env: &OperatorEnv) {
    let mut schedule = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackupSchedule", "metadata": {"name": "often"},
        "spec": {"clusterName": "sample", "schedule": "61 * * * *", "immediate": true, "store": bucket::store(),
            "retention": {"keepLast": 2}, "recorder": {"intervalMs": 500}, "rehearsal": {"schedule": "* * * * *"}},
    });
    apply(env, &schedule).await;
    let wrong = until(env, "an invalid schedule", "etcdbackupschedules/often", phase("Invalid")).await;
    assert!(
        wrong["status"]["message"].as_str().unwrap().contains("is not a cron expression of five fields"),
        "{wrong:#}"
    );
    schedule["spec"]["schedule"] = json!("* * * * *");
    apply(env, &schedule).await;
    let is_first = |schedule: &Value| schedule["status"]["successes"].as_i64() >= Some(1);
    let first = until(env, "the first backup", "etcdbackupschedules/often", is_first).await;
    assert!(first["status"]["lastSuccess"]["revision"].as_i64() >= Some(22), "{first:#}");
}

/// Restores the state from one second before keys were deleted by mistake.
async fn check_pitr(env: &mut OperatorEnv) {
    put(env, "sample", "kept/late", "after the backup").await;
    let good = revision(env, "sample").await;
    wait_recorded(env, good).await;
    tokio::time::sleep(Duration::from_millis(1100)).await; // The restore selects a time in whole seconds, so the writes must be further apart.
    let before = now_rfc3339();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let gone = etcdctl_in(env, "sample", &["del", "--prefix", "kept/"]).await;
    assert_eq!(gone, "21\n");
    wait_recorded(env, good + 1).await;
    let past = json!({"bootstrap": {"restore": {"store": json!({"prefix": prefix(env), "s3": bucket::store()["s3"]}), "select": {"time": before}}}});
    apply(env, &cluster("past", past)).await;
    let past = env.wait_running("past", 1).await.unwrap();
    assert_eq!(get(env, "past", "kept/late").await, "after the backup\n");
    let restored = &past["status"]["restored"];
    assert_eq!(restored["revision"], good, "{restored:#}");
    assert!(revision(env, "past").await >= 1_000_000_000, "the revision must be bumped so that watchers resync");
}

/// Deleting the schedule must also delete the cluster and PVC of a running restore drill.
async fn check_restore_drill_cleanup(env: &OperatorEnv) {
    let (path, suspend) = (env.path("etcdbackupschedules/often"), json!({"spec": {"suspend": true}}));
    env.kubernetes.api().expect(Method::PATCH, &path, Some(&suspend)).await.unwrap();
    until(env, "a suspended schedule", "etcdbackupschedules/often", phase("Suspended")).await;
    env.kubernetes.api().expect(Method::DELETE, &env.path("etcdbackupschedules/often"), None).await.unwrap();
    let has_no_drills = |list: &Value| {
        let names = list["items"].as_array().unwrap().iter().map(|object| object["metadata"]["name"].as_str().unwrap());
        names.clone().count() > 0 && names.into_iter().all(|name| !name.contains("rehearsal-"))
    };
    until(env, "the deletion of restore drill clusters", "etcdclusters", has_no_drills).await;
    let pvcs = env.path("persistentvolumeclaims");
    env.kubernetes
        .api()
        .until("the deletion of restore drill PVCs", CONVERGE_TIMEOUT, &pvcs, has_no_drills)
        .await
        .unwrap();
}

pub async fn in_place_restore_runs_only_after_cluster_id_is_confirmed(env: &mut OperatorEnv) {
    let kstatus = KstatusChecker::in_namespace(env);
    apply(env, &cluster("sample", json!({}))).await;
    let running = env.wait_running("sample", 1).await.unwrap();
    put(env, "sample", "a", "old").await;
    let backup = |name: &str, more: Value| {
        let mut spec = json!({"clusterName": "sample", "store": bucket::store(), "retries": 0});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": name}, "spec": spec})
    };
    // A backup with a missing Secret waits and names the Secret.
    let nowhere = json!({"s3": {"bucket": "backups", "endpoint": "http://store.default.svc:7070", "credentialsSecret": "absent"}});
    apply(env, &backup("lost", json!({"store": nowhere}))).await;
    let lost = until(env, "a missing Secret", "etcdbackups/lost", phase("Pending")).await;
    assert!(lost["status"]["message"].as_str().unwrap().contains("there is no Secret absent"), "{lost:#}");
    env.kubernetes.api().expect(Method::DELETE, &env.path("etcdbackups/lost"), None).await.unwrap();
    let bucket = json!({"s3": {"bucket": "none-such", "endpoint": "http://store.default.svc:7070", "credentialsSecret": "store"}});
    apply(env, &backup("nowhere", json!({"store": bucket}))).await;
    let failed = until(env, "a missing bucket", "etcdbackups/nowhere", phase("Failed")).await;
    assert_eq!(failed["status"]["conditions"][0]["reason"], "StoreMissing", "{failed:#}");
    failures_reach_restores_and_schedules(env, &running, bucket).await;

    apply(env, &backup("good", json!({"deletionPolicy": "Delete"}))).await;
    let good = until(env, "a backup", "etcdbackups/good", phase("Completed")).await;
    assert_eq!(good["status"]["clusterId"], running["status"]["clusterId"], "{good:#}");
    put(env, "sample", "a", "new").await;

    let restore = |confirm: Value| {
        json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdRestore", "metadata": {"name": "back"},
            "spec": {"clusterName": "sample", "origin": {"backupName": "good"}, "confirm": confirm}})
    };
    apply(env, &restore(json!("beef"))).await;
    let id = running["status"]["clusterId"].as_str().unwrap();
    let pending = until(env, "a request for confirmation", "etcdrestores/back", phase("Pending")).await;
    assert!(
        pending["status"]["message"].as_str().unwrap().contains(&format!("set spec.confirm to {id:?}")),
        "{pending:#}"
    );
    assert_eq!(get(env, "sample", "a").await, "new\n");
    apply(env, &restore(json!(id))).await;
    env.kill().await.unwrap();
    env.launch().unwrap();
    until(env, "the fetched data", "etcdrestores/back", phase("Restoring")).await;
    // In the phase `Restoring` the backup is already downloaded, so deleting the S3 credentials must not matter.
    let secret = env.path("secrets/store");
    env.kubernetes.api().expect(Method::DELETE, &secret, None).await.unwrap();
    until(env, "the old data", "etcdrestores/back", phase("Completed")).await;
    Namespace::of(env).add_bucket_credentials().await;
    let replaced = env.wait_running("sample", 1).await.unwrap();
    assert_ne!(replaced["status"]["clusterId"], running["status"]["clusterId"]);
    assert_eq!(get(env, "sample", "a").await, "old\n");
    // The old member's PVC is kept next to the new one.
    let pvcs = env.kubectl(&["get", "pvc", "--selector=quorate.io/cluster=sample", "--output=name"]).await.unwrap();
    assert_eq!(pvcs.success().unwrap().lines().count(), 2);

    // With `deletionPolicy: Delete`, deleting the resource also deletes the backup from the store.
    env.kubernetes.api().expect(Method::DELETE, &env.path("etcdbackups/good"), None).await.unwrap();
    env.wait_deleted(&env.path("etcdbackups/good")).await.unwrap();
    let gone = json!({"bootstrap": {"restore": {"store": {"prefix": prefix(env), "s3": bucket::store()["s3"]}}}});
    apply(env, &cluster("none", gone)).await;
    let waits = until(env, "a missing backup", "etcdclusters/none", |cluster| {
        cluster["status"]["message"].as_str().is_some_and(|message| message.contains("this store has no backup"))
    })
    .await;
    assert_eq!(waits["status"]["phase"], "Forming", "{waits:#}");
    env.kubectl(&["delete", "etcdcluster/none", "--cascade=foreground"]).await.unwrap().success().unwrap();
    let of_backups = ["Pending", "Running", "Completed", "Failed", TERMINATING].map(|phase| ("EtcdBackup", phase));
    let of_restores = ["Pending", "Checking", "Restoring", "Completed", "Failed"].map(|phase| ("EtcdRestore", phase));
    let others = [("EtcdBackupSchedule", "Failing"), ("EtcdCluster", TERMINATING)];
    kstatus.check(&[&of_backups[..], &of_restores, &others].concat()).await;
}

/// Checks that backup failures show in the status of other resources. An EtcdRestore from a failed backup (named
/// `nowhere`) must fail, and so must an EtcdBackupSchedule that uses the same unusable backup store.
async fn failures_reach_restores_and_schedules(env: &OperatorEnv, cluster: &Value, store: Value) {
    let restore = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdRestore", "metadata": {"name": "vain"},
        "spec": {"clusterName": "sample", "origin": {"backupName": "nowhere"}, "confirm": cluster["status"]["clusterId"]}});
    let schedule = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackupSchedule", "metadata": {"name": "vain"},
        "spec": {"clusterName": "sample", "schedule": "0 0 1 1 *", "immediate": true, "retries": 0, "store": store}});
    for object in [restore, schedule] {
        apply(env, &object).await;
    }
    let failed = until(env, "a failed restore", "etcdrestores/vain", phase("Failed")).await;
    assert!(failed["status"]["message"].as_str().unwrap().contains("nowhere"), "{failed:#}");
    let failing = until(env, "a failing schedule", "etcdbackupschedules/vain", phase("Failing")).await;
    assert!(failing["status"]["message"].as_str().unwrap().contains("NoSuchBucket"), "{failing:#}");
    env.kubernetes.api().expect(Method::DELETE, &env.path("etcdbackupschedules/vain"), None).await.unwrap();
}

pub async fn backups_complete_despite_killed_operator_and_workers(env: &mut OperatorEnv) {
    const ROUNDS: usize = 20;
    const CONCURRENCY: usize = 4;
    apply(env, &cluster("sample", json!({}))).await;
    env.wait_running("sample", 1).await.unwrap();
    for number in 0..40 {
        put(env, "sample", &format!("key/{number}"), &"v".repeat(10_000)).await;
    }
    let name = |number: usize| format!("backup-{number:02}");
    for first in (0..ROUNDS).step_by(CONCURRENCY) {
        for number in first..first + CONCURRENCY {
            let spec = json!({"clusterName": "sample", "store": bucket::store(), "retries": 20});
            let name = name(number);
            apply(env, &json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": name}, "spec": spec}))
                .await;
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..1500))).await;
            if number % 2 == 0 {
                env.kill().await.unwrap();
                env.launch().unwrap();
            } else {
                let kill =
                    ["delete", "pods", "--selector=quorate.io/backup", "--grace-period=0", "--force", "--wait=false"];
                env.kubectl(&kill).await.unwrap().success().unwrap();
            }
        }
        for number in first..first + CONCURRENCY {
            let path = format!("etcdbackups/{}", name(number));
            until(env, "an interrupted backup", &path, phase("Completed")).await;
        }
    }
    // Each backup must exist once and be complete. The unfinished files of killed pods must be gone.
    let ids = store::ids(&env.kubernetes, &prefix(env)).await;
    assert_eq!(ids.len(), ROUNDS, "{ids:#?}");
    for id in ids {
        let verified = store::run_backup_tool(&env.kubernetes, &prefix(env), &["verify", "--id", &id]).await;
        assert_eq!(verified.last().unwrap()["verified"]["id"], id, "{verified:#?}");
    }
    let pods = env.path("pods?labelSelector=quorate.io%2Fbackup");
    let ended = |list: &Value| {
        let all = list["items"].as_array().unwrap();
        all.iter().all(|pod| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")))
    };
    env.kubernetes.api().until("the exit of all backup pods", CONVERGE_TIMEOUT, &pods, ended).await.unwrap();

    // A snapshot file that was copied to the store manually isn't listed as a backup, but a cluster can be created from
    // it.
    let file = env.kubernetes.dir().join("monday.db").display().to_string();
    etcdctl_in(env, "sample", &["snapshot", "save", &file]).await;
    let copy = ["cp", &file, "store:/data/backups/monday.db", "--container=shell"];
    env.kubernetes.kubectl(&copy).await.unwrap().success().unwrap();
    let monday = json!({"bootstrap": {"restore": {"snapshot": "monday.db", "store": {"prefix": "", "s3": bucket::store()["s3"]}}}});
    apply(env, &cluster("monday", monday)).await;
    let restored = env.wait_running("monday", 1).await.unwrap();
    assert_eq!(restored["status"]["restored"]["id"], "monday.db", "{restored:#}");
    assert_eq!(get(env, "monday", "key/39").await, get(env, "sample", "key/39").await);
}

/// Returns the current time in the format of the Kubernetes API.
fn now_rfc3339() -> String {
    let now = time::OffsetDateTime::now_utc();
    let date = format!("{:04}-{:02}-{:02}", now.year(), u8::from(now.month()), now.day());
    format!("{date}T{:02}:{:02}:{:02}Z", now.hour(), now.minute(), now.second())
}
