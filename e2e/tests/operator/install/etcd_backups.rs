//! Tests the scheduled backups of the chart `etcd`, and the restore that docs/operate/etcd-chart.md describes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_e2e::binaries;
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::kubernetes::{Image, Kubernetes, bucket};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use super::bitnami::{assert_contains, wait_for_log};
use super::chart::template;
use super::etcd_values::object;
use super::quickstart;
use crate::support::store;

const ENABLED: &str = "disasterRecovery.enabled=true";
const TIMEOUT: Duration = Duration::from_secs(180);

/// Prefixes each of the comma-separated values with `disasterRecovery`.
fn backup_values(values: &str) -> String {
    values.split(',').map(|value| format!("disasterRecovery.{value}")).collect::<Vec<_>>().join(",")
}

#[test]
fn cron_job_renders_each_value() {
    let default = template("etcd", &[ENABLED]).unwrap();
    for (value, effect) in [
        ("image.tag=x", "registry.test/quorate/quorate-operator:x"),
        ("cronjob.schedule=@daily", "schedule: \"@daily\""),
        ("cronjob.timeZone=Etc/UTC", "timeZone: \"Etc/UTC\""),
        ("cronjob.snapshotHistoryLimit=4", "--keep-last=4"),
        ("cronjob.keepFor=7d", "--keep-for=7d"),
        ("cronjob.historyLimit=0", "successfulJobsHistoryLimit: 0"),
        ("cronjob.snapshotsDir=/b", "--store=file:///b/quorate"),
        ("cronjob.serviceAccountName=robot", "serviceAccountName: \"robot\""),
        ("cronjob.containerSecurityContext.readOnlyRootFilesystem=false", "readOnlyRootFilesystem: false"),
        ("cronjob.nodeSelector.disk=slow", "disk: slow"),
        ("pvc.existingClaim=old", "claimName: \"old\""),
        ("pvc.subPath=a", "subPath: \"a\""),
        ("store.url=gs://a/b", "--store=gs://a/b"),
        ("store.options.aws_allow_http=true", "--store-option=aws_allow_http=true"),
        ("store.caSecret=ca", "--store-ca-file="),
        ("encryption.recipients[0]=age1x", "--recipient=age1x"),
        ("encryption.allowPlaintext=true", "--allow-plaintext"),
        ("cronjob.containerSecurityContext.runAsUser=2000", "--group-readable"),
        ("encryption.identitySecret=key", "--identity-file="),
    ] {
        let rendered = template("etcd", &[ENABLED, "auth.token.enabled=false", &backup_values(value)]).unwrap();
        assert_contains(object(&rendered, "CronJob"), &[effect]);
        assert!(!default.contains(effect), "{effect:?} is there without {value}");
    }
}

#[test]
fn backups_leave_members_unchanged() {
    let (without, with) = (template("etcd", &[]).unwrap(), template("etcd", &[ENABLED]).unwrap());
    assert!(!without.contains("kind: CronJob"), "{without}");
    assert_eq!(object(&without, "StatefulSet").trim(), object(&with, "StatefulSet").trim());
    // The members' Services select by this label.
    assert!(!object(&with, "CronJob").contains("component: etcd"), "{with}");
}

#[test]
fn long_name_fits_cron_job() {
    let rendered = template("etcd", &[ENABLED, &format!("fullnameOverride={}", "a".repeat(50))]).unwrap();
    let name = object(&rendered, "CronJob").split('"').nth(1).unwrap();
    assert!(name.len() == 52 && name.ends_with("-snapshotter"), "{name}");
}

#[test]
fn unusable_backup_values_are_refused_by_name() {
    for value in [
        "cronjob.command={a}",
        "cronjob.resourcesPreset=nano",
        "cronjob.snapshotHistoryLimit=0",
        "cronjob.keepFor=7",
        "store.url=file:///tmp",
        "restore.id=latest",
    ] {
        let value = backup_values(value);
        let refusal = template("etcd", &[ENABLED, &value]).expect_err(&value);
        assert_contains(&refusal, &[&format!("\n{}: ", value.split('=').next().unwrap())]);
    }
    let refusal = template("etcd", &[ENABLED, "auth.client.secureTransport=true,auth.client.useAutoTLS=true"]);
    assert_contains(&refusal.unwrap_err(), &["\ndisasterRecovery.enabled: "]);
}

#[tokio::test]
async fn documented_restore_returns_data_from_pvc_and_from_s3() {
    let builder = Kubernetes::builder().image(Image::Server).image(Image::Operator);
    let mut kubernetes = bucket::IMAGES.into_iter().fold(builder, |all, one| all.image(one)).start().await.unwrap();
    kubernetes.enforce_policies().unwrap();
    store::start(&kubernetes).await;
    let site = Site::new(&kubernetes).await;
    let page = std::fs::read_to_string(binaries::repository().join("docs/operate/etcd-chart.md")).unwrap();
    let section = page.split_once("\n## Backups\n").unwrap().1.split("\n## ").next().unwrap();
    let [take, stop, restore, start] = quickstart::blocks(section)[..] else { panic!("{section}") };

    let s3 = json!({"url": "s3://backups/db", "existingSecret": "aws",
        "options": {"aws_endpoint": "http://store:7070", "aws_allow_http": true}});
    for (value, store) in [("pvc", json!({})), ("s3", s3)] {
        site.write_values(&store);
        site.run("helm upgrade --install db charts/etcd --values values.yaml --wait").await;
        if value == "pvc" {
            site.run("helm upgrade db charts/etcd --values values.yaml && helm rollback db 1 --wait").await;
        }
        site.etcdctl(&format!("put key {value}")).await;
        site.run(take).await;
        site.etcdctl("put key later").await;
        // The new release generates another password.
        site.run("kubectl delete job/first-backup; helm uninstall db; kubectl delete secret db-etcd").await;

        assert_contains(&site.run(stop).await, &["\"clusterId\""]);
        let early =
            "helm upgrade db charts/etcd -f values.yaml --set replicaCount=0,disasterRecovery.restore.id=latest";
        assert_contains(&site.run(&format!("! {early} 2>&1")).await, &["would bring the old cluster back"]);
        if value == "pvc" {
            check_failed_restore_leaves_pods_waiting(&site).await;
        }
        site.run(&format!("BACKUP=latest\n{restore}")).await;
        site.run(start).await;
        assert_eq!(site.etcdctl("get key --print-value-only").await.trim(), value);
        assert_eq!(site.etcdctl("member list").await.lines().count(), 2);
    }
    check_upgrades_against_live_release(&site).await;
}

/// The release is new, so only the store and the PVC show that there was a cluster.
async fn check_failed_restore_leaves_pods_waiting(site: &Site<'_>) {
    let upgrade =
        async |values: &str| site.run(&format!("helm upgrade db charts/etcd -f values.yaml --set {values}")).await;
    site.run("kubectl delete pvc --selector=app.kubernetes.io/component=etcd").await;
    upgrade("replicaCount=0,disasterRecovery.restore.id=missing").await;
    upgrade("replicaCount=1").await;
    wait_for_log(site.kubernetes, "db-etcd-0", "the store has backups (1)").await;
    upgrade("replicaCount=1,disasterRecovery.enabled=false").await;
    wait_for_log(site.kubernetes, "db-etcd-0", "should have the backup missing").await;
    upgrade("replicaCount=0").await;
}

/// These checks read the live StatefulSet, so `helm template` can't test them.
async fn check_upgrades_against_live_release(site: &Site<'_>) {
    let upgrade = "helm upgrade db charts/etcd --values values.yaml --set";
    for change in ["auth.peer.secureTransport=true,auth.peer.useAutoTLS=true", "containerPorts.peer=2390"] {
        assert_contains(&site.run(&format!("! {upgrade} {change} 2>&1")).await, &["would keep connecting to http://"]);
    }
}

/// A user's directory, with the charts, `values.yaml` and a client certificate.
struct Site<'a> {
    kubernetes: &'a Kubernetes,
    dir: PathBuf,
}

impl<'a> Site<'a> {
    async fn new(kubernetes: &'a Kubernetes) -> Site<'a> {
        let dir = kubernetes.dir().join("site");
        std::fs::create_dir(&dir).unwrap();
        std::os::unix::fs::symlink(binaries::repository().join("charts"), dir.join("charts")).unwrap();
        let mut ca = TestCa::new(&dir, "authority").unwrap();
        let names = vec!["*.db-etcd-headless.default.svc.cluster.local".to_owned()];
        let issued = ca.sign("member", &CertSpec { names, ..CertSpec::local("member") }).unwrap();
        let files: [(&Path, &str); 3] =
            [(&ca.certificate(), "ca.crt"), (&issued.cert, "cert.pem"), (&issued.key, "key.pem")];
        for (file, name) in files {
            std::fs::copy(file, dir.join(name)).unwrap();
        }
        let site = Site { kubernetes, dir };
        site.run("kubectl create secret generic certs --from-file=ca.crt --from-file=cert.pem --from-file=key.pem")
            .await;
        let keys = format!("AWS_ACCESS_KEY_ID={} --from-literal=AWS_SECRET_ACCESS_KEY={}", bucket::KEY_ID, bucket::KEY);
        site.run(&format!("kubectl create secret generic aws --from-literal={keys}")).await;
        site
    }

    fn write_values(&self, store: &Value) {
        let values = json!({"replicaCount": 2, "image": {"registry": "ghcr.io"}, "readinessProbe": {"periodSeconds": 1},
            "networkPolicy": {"allowExternal": false},
            "auth": {"client": {"secureTransport": true, "existingSecret": "certs", "enableAuthentication": true}},
            "disasterRecovery": {"enabled": true, "cronjob": {"schedule": "0 0 29 2 *"}, "store": store}});
        std::fs::write(self.dir.join("values.yaml"), values.to_string()).unwrap();
    }

    /// Runs the pod's own etcdctl, because the NetworkPolicy keeps the test out.
    async fn etcdctl(&self, arguments: &str) -> String {
        let certs = "/opt/bitnami/etcd/certs/client";
        let script = format!(
            "password=$(kubectl get secret db-etcd -o 'jsonpath={{.data.etcd-root-password}}' | base64 -d)
            kubectl exec db-etcd-0 -- etcdctl --user root:$password --cacert {certs}/ca.crt --cert {certs}/cert.pem \
                --key {certs}/key.pem --endpoints https://db-etcd-0.db-etcd-headless.default.svc.cluster.local:2379 \
                {arguments}"
        );
        let attempt = async || Ok(self.try_run(&script).await.map_or_else(Check::Pending, Check::Ready));
        wait::slowly_until("a response from pod 0", TIMEOUT, attempt).await.unwrap()
    }

    async fn run(&self, script: &str) -> String {
        self.try_run(script).await.unwrap()
    }

    async fn try_run(&self, script: &str) -> Result<String, String> {
        let mut shell = quickstart::shell(self.kubernetes);
        shell.args(["-euc", &format!("cd {}\n{script}", self.dir.display())]);
        let output = tokio::task::spawn_blocking(move || shell.output().unwrap()).await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(format!("{script}\n{output:?}")) }
    }
}
