//! Upgrades the charts and the operator of the previous release, as users do.

use std::path::Path;

use quorate_e2e::binaries;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Image, operator_env};
use serde_json::{Value, json};

use crate::install::chart::HelmEnv;
use crate::install::platforms::{NAMESPACE, back_up};
use crate::support::namespace::{Namespace, is_current, items};
use crate::support::writer::Writer;
use crate::{isolation, tls};

const SYSTEM: &str = "quorate-system";
const CLUSTER: &str = "etcdclusters/sample";
const SCHEDULE: &str = "etcdbackupschedules/nightly";

/// Runs `helm install` or `helm upgrade` for the operator, with no value but the registry.
async fn helm_with_defaults(env: &HelmEnv, command: &str, charts: &Path) {
    let chart = charts.join("quorate-operator").display().to_string();
    let registry = "--set=registry.mirror=ghcr.io";
    env.helm(&[command, "quorate-operator", &chart, "--namespace", SYSTEM, registry, "--wait", "--timeout=3m"]).await;
}

/// Starts Kubernetes with the images of the previous release too.
async fn start() -> HelmEnv {
    let env = HelmEnv::start().await;
    for image in [Image::PreviousOperator, Image::PreviousServer] {
        env.kubernetes.load(image).await.unwrap();
    }
    env.namespace(SYSTEM).await;
    env.namespace(NAMESPACE).await;
    env
}

/// Installs a cluster with one key, a backup schedule and a PITR recorder. Returns the name of the schedule's backup.
async fn install_cluster(env: &HelmEnv, charts: &Path) -> String {
    let chart = charts.join("etcd-cluster").display().to_string();
    env.install_cluster_chart(&chart, &["install", "sample"], NAMESPACE, 3, &[]).await;
    Namespace { kubernetes: &env.kubernetes, name: NAMESPACE }.put("sample", "greeting", "hello").await;
    back_up(env).await
}

/// Checks that the schedule takes another backup and records changes, and that a backup from before the upgrade can be
/// restored.
async fn backups_work(namespace: Namespace<'_>, old: &str) {
    namespace.put("sample", "later", "too").await;
    let revision = namespace.get(SCHEDULE).await["status"]["lastSuccess"]["revision"].as_i64();
    // Trigger another backup by changing the cron expression to every minute. The operator treats the last full minute
    // as a missed run and starts a backup at once.
    namespace.patch_spec(SCHEDULE, json!({"schedule": "* * * * *"})).await;
    let has_another = |schedule: &Value| {
        let is_later = schedule["status"]["lastSuccess"]["revision"].as_i64() > revision;
        is_later && is_true(schedule, "Ready") && is_true(schedule, "Recording")
    };
    let restore = json!({"bootstrap": {"restore": {"backupName": old}}});
    tokio::join!(namespace.until("another backup", SCHEDULE, has_another), namespace.cluster("copy", restore));
    assert_eq!(namespace.contents("copy").await, "greeting hello");
}

#[tokio::test]
#[ignore = "needs history"]
async fn helm_upgrade_rolls_members_under_writes_and_keeps_backups() {
    let (env, charts) = (start().await, binaries::previous("charts").unwrap());
    helm_with_defaults(&env, "install", &charts).await;
    let backup = install_cluster(&env, &charts).await;
    let namespace = Namespace { kubernetes: &env.kubernetes, name: NAMESPACE };
    let before = namespace.ready(CLUSTER).await;
    let unreadable = Namespace::empty(&env.kubernetes, "unreadable").await;
    isolation::store_unreadable_resources(unreadable).await;

    // The clients keep the certificate that they have loaded before the upgrade.
    let dial = operator_env::dial(&env.kubernetes, NAMESPACE, "sample").await.unwrap();
    let writer = Writer::start_in(&env.kubernetes, dial.clone());
    let client = namespace.get("secrets/sample-client-tls").await;
    upgrade_with_defaults(&env, &before).await;
    tls::assert_only_client_port_admits(namespace, &client).await;
    writer.check_history_at(dial).await;
    backups_work(namespace, &backup).await;
    isolation::unreadable_resources_name_their_fields(unreadable).await;
}

/// Upgrades both charts, and checks that the members get the default image that only the new operator knows.
async fn upgrade_with_defaults(env: &HelmEnv, before: &Value) {
    helm_with_defaults(env, "upgrade", &binaries::repository().join("charts")).await;
    env.install_cluster("upgrade", "sample", NAMESPACE, 3, &[]).await;
    let image = Image::Released.name();
    assert_ne!(before["status"]["update"]["defaultImage"], image);
    let is_updated = |cluster: &Value| {
        let update = &cluster["status"]["update"];
        is_current(cluster) && is_true(cluster, "Ready") && update["defaultImage"] == image && update["phase"] == "Done"
    };
    let namespace = Namespace { kubernetes: &env.kubernetes, name: NAMESPACE };
    let after = namespace.until("updated members", CLUSTER, is_updated).await;
    assert_eq!(after["status"]["clusterId"], before["status"]["clusterId"]);
    let pods = namespace.get("pods?labelSelector=quorate.io%2Fcluster%3Dsample").await;
    assert!(items(&pods).iter().all(|pod| pod["spec"]["containers"][0]["image"] == image), "{pods:#}");
    assert!(namespace.contents("sample").await.starts_with("greeting hello"));
}
