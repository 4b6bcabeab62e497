//! Upgrades the charts and the operators of earlier releases, as users do.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::kubernetes::Image;
use quorate_e2e::kubernetes::api::is_true;
use serde_json::{Value, json};

use crate::install::chart::HelmEnv;
use crate::install::platforms::{NAMESPACE, back_up};
use crate::isolation;
use crate::support::namespace::{Namespace, is_current, items, text};

const SYSTEM: &str = "quorate-system";
const CLUSTER: &str = "etcdclusters/sample";
const SCHEDULE: &str = "etcdbackupschedules/nightly";

/// Returns the uids of the members' pods.
async fn pods(namespace: Namespace<'_>) -> BTreeSet<String> {
    let pods = namespace.get("pods?labelSelector=quorate.io%2Fcluster%3Dsample").await;
    items(&pods).iter().map(|pod| text(&pod["metadata"]["uid"]).to_owned()).collect()
}

/// Runs `helm install` or `helm upgrade` for the operator, with the chart's default values.
async fn helm_with_defaults(env: &HelmEnv, command: &str, charts: &Path) {
    let chart = charts.join("quorate-operator").display().to_string();
    env.helm(&[command, "quorate-operator", &chart, "--namespace", SYSTEM, "--wait", "--timeout=3m"]).await;
}

/// Starts Kubernetes with the images of an earlier release too.
async fn start(images: &[Image]) -> HelmEnv {
    let env = HelmEnv::start().await;
    for image in images {
        env.kubernetes.load(*image).await.unwrap();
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
    // Trigger another backup by changing the cron expression to every minute. The operator treats the last full minute
    // as a missed run and starts a backup at once.
    namespace.patch_spec(SCHEDULE, json!({"schedule": "* * * * *"})).await;
    let has_another = |schedule: &Value| {
        let has_later_key = schedule["status"]["lastSuccess"]["revision"] == 3;
        has_later_key && is_true(schedule, "Ready") && is_true(schedule, "Recording")
    };
    let restore = json!({"bootstrap": {"restore": {"backupName": old}}});
    tokio::join!(namespace.until("another backup", SCHEDULE, has_another), namespace.cluster("copy", restore));
    assert_eq!(namespace.contents("copy").await, "greeting hello");
}

#[tokio::test]
#[ignore = "needs history"]
async fn upgrade_from_first_release_keeps_pods_and_backups() {
    let charts = binaries::from_history("earlier-operator/charts").unwrap();
    let env = start(&[Image::EarlierOperator]).await;
    let chart = charts.join("quorate-operator").display().to_string();
    let images = [Image::EarlierOperator, Image::server(Flavour::under_test())];
    env.install_operator_chart(&chart, images, &["install", "quorate-operator"], SYSTEM, &["replicas=1"]).await;
    let backup = install_cluster(&env, &charts).await;
    let namespace = Namespace { kubernetes: &env.kubernetes, name: NAMESPACE };
    let before = pods(namespace).await;

    env.install_operator("upgrade", "quorate-operator", SYSTEM, &["replicas=1"]).await;
    env.install_cluster("upgrade", "sample", NAMESPACE, 3, &[]).await;
    // The upgraded operator must add the `Ready` condition and `status.update`. The old operator, release 82d7c89,
    // wrote neither.
    let cluster = namespace.ready(CLUSTER).await;
    let update = &cluster["status"]["update"];
    assert!(update.is_object() && (update["phase"].is_null() || update["phase"] == "Done"), "{update:#}");
    assert_eq!(pods(namespace).await, before);
    backups_work(namespace, &backup).await;
}

#[tokio::test]
#[ignore = "needs history"]
async fn upgrade_from_90d04af5_rolls_members_and_keeps_backups() {
    let env = start(&[Image::PreviousOperator, Image::PreviousServer]).await;
    let charts = binaries::from_history("previous/charts").unwrap();
    let (before, backup) = install_with_defaults(&env, &charts).await;
    let unreadable = Namespace::empty(&env.kubernetes, "unreadable").await;
    isolation::store_unreadable_resources(unreadable).await;
    upgrade_with_defaults(&env, &before, &backup).await;
    isolation::unreadable_resources_name_their_fields(unreadable).await;
}

#[tokio::test]
#[ignore = "needs history"]
async fn upgrade_from_cec0e9d6_rolls_members_and_keeps_backups() {
    let env = start(&[Image::ThirdOperator, Image::ThirdServer]).await;
    let charts = binaries::from_history("cec0e9d6/charts").unwrap();
    let (before, backup) = install_with_defaults(&env, &charts).await;
    upgrade_with_defaults(&env, &before, &backup).await;
}

/// Installs both charts. Returns the Ready cluster, and the name of its backup.
async fn install_with_defaults(env: &HelmEnv, charts: &Path) -> (Value, String) {
    helm_with_defaults(env, "install", charts).await;
    let backup = install_cluster(env, charts).await;
    let before = Namespace { kubernetes: &env.kubernetes, name: NAMESPACE }.ready(CLUSTER).await;
    (before, backup)
}

/// Upgrades both charts, and checks that the members get the default image that only the new operator knows.
async fn upgrade_with_defaults(env: &HelmEnv, before: &Value, backup: &str) {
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
    assert_eq!(namespace.contents("sample").await, "greeting hello");
    backups_work(namespace, backup).await;
}
