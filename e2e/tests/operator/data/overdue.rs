//! Breaks backups in many ways. Each must fire the same alert, and name its cause.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use hyper::Method;
use quorate_e2e::binaries::{repository, tool};
use quorate_e2e::client::health;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{OperatorEnv, bucket};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::scenarios;
use crate::support::namespace::{Namespace, condition, merged, one_shot_schedule, text};

const METRIC: &str = "quorate_operator_backup_deadline_timestamp_seconds";
/// Longer than the alert's `for`.
const FIRES_AFTER_S: i64 = 90;

fn store(s3: Value) -> Value {
    json!({"store": {"s3": merged(bucket::store()["s3"].take(), s3)}})
}

/// Returns the name of each broken schedule, its fields, and a part of its message.
fn faults() -> [(&'static str, Value, &'static str); 10] {
    [
        ("no-secret", store(json!({"credentialsSecret": "absent"})), "no Secret absent"),
        ("wrong-key", store(json!({"credentialsSecret": "wrong"})), "SignatureDoesNotMatch"),
        ("no-bucket", store(json!({"bucket": "absent"})), "NoSuchBucket"),
        ("no-pvc", json!({"store": {"volume": {"claimName": "absent"}}}), "no PersistentVolumeClaim absent"),
        ("no-identity", json!({"encryption": {"identitySecret": "absent"}}), "identitySecret"),
        ("no-cluster", json!({"clusterName": "absent"}), "no EtcdCluster absent"),
        ("no-node", json!({"worker": {"nodeSelector": {"absent": "true"}}, "deadlineSeconds": 10}), "no-node-"),
        ("no-account", json!({"worker": {"serviceAccountName": "absent"}, "deadlineSeconds": 10}), "no-account-"),
        ("invalid", json!({"schedule": "61 * * * *"}), "not a cron expression"),
        ("suspended", json!({"suspend": true}), "spec.suspend"),
    ]
}

async fn set_key(namespace: Namespace<'_>, secret: &str, key: &str) {
    let patch = json!({"stringData": {"secretAccessKey": key}});
    let path = namespace.path(&format!("secrets/{secret}"));
    namespace.kubernetes.api().expect(Method::PATCH, &path, Some(&patch)).await.unwrap();
}

async fn wait_for_recording(namespace: Namespace<'_>, schedule: &str, status: &str) {
    let has_status = |schedule: &Value| condition(schedule, "Recording")["status"] == status;
    namespace.until(&format!("Recording {status}"), &format!("etcdbackupschedules/{schedule}"), has_status).await;
}

/// Scrapes the operator. Returns each schedule's series and its value.
async fn deadlines(env: &OperatorEnv) -> BTreeMap<String, (String, i64)> {
    let scrape = health::get(([127, 0, 0, 1], 8080).into(), "/metrics");
    let (_, body) = env.netns_runtime().unwrap().run(scrape).await.unwrap().unwrap();
    let samples = body.lines().filter(|line| line.starts_with(METRIC)).map(|line| line.split_once(' ').unwrap());
    let schedule = |series: &str| series.rsplit('"').nth(1).unwrap().to_owned();
    samples.map(|(series, value)| (schedule(series), (series.to_owned(), value.parse().unwrap()))).collect()
}

/// Asserts that the chart's rules fire for exactly these schedules at the Unix time `at`.
fn assert_firing(deadlines: &BTreeMap<String, (String, i64)>, at: i64, firing: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let mut helm = Command::new(tool("helm").unwrap());
    helm.arg("template").arg(repository().join("charts/quorate-operator"));
    helm.arg("--set=registry.mirror=registry.example");
    helm.args(["--kube-version=1.36", "--set=metrics.rules.enabled=true", "--show-only=templates/rules.yaml"]);
    let rule = String::from_utf8(helm.output().unwrap().stdout).unwrap();
    let groups = rule.split_once("\nspec:\n").unwrap().1.lines().map(|line| line.get(2..).unwrap_or_default());
    std::fs::write(dir.path().join("rules.yaml"), groups.collect::<Vec<_>>().join("\n")).unwrap();
    // promtool's clock starts at 0.
    let series =
        |(series, value): &(String, i64)| json!({"series": series, "values": format!("{}+0x60", value - at + 600)});
    let sample = |name| json!({"labels": format!(r#"{{schedule="{name}"}}"#), "value": 1});
    let query = r#"sum by (schedule) (ALERTS{alertname="QuorateBackupOverdue",alertstate="firing"})"#;
    let check = json!({"expr": query, "eval_time": "10m", "exp_samples": Vec::from_iter(firing.iter().map(sample))});
    let test = json!({"interval": "15s", "input_series": Vec::from_iter(deadlines.values().map(series)), "promql_expr_test": [check]});
    let file = dir.path().join("test.json");
    std::fs::write(
        &file,
        json!({"rule_files": ["rules.yaml"], "evaluation_interval": "15s", "tests": [test]}).to_string(),
    )
    .unwrap();
    let output = Command::new(tool("promtool").unwrap()).args(["test", "rules"]).arg(&file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn each_way_to_break_backups_fires_the_alert_and_names_its_cause() {
    let env = scenarios::start().await;
    let namespace = Namespace::of(&env);
    namespace.cluster("sample", json!({})).await;
    for (name, key) in [("wrong", "wrong"), ("rotated", bucket::KEY)] {
        let keys = json!({"accessKeyId": bucket::KEY_ID, "secretAccessKey": key});
        namespace.post("secrets", json!({"metadata": {"name": name}, "stringData": keys})).await;
    }
    for (name, secret) in [("healthy", "store"), ("recorder", "rotated")] {
        let store = merged(store(json!({"credentialsSecret": secret}))["store"].take(), json!({"prefix": name}));
        let spec = one_shot_schedule(json!({"store": store, "recorder": {"intervalMs": 500}}));
        namespace.add("EtcdBackupSchedule", name, spec).await;
    }
    wait_for_recording(namespace, "recorder", "True").await;
    set_key(namespace, "rotated", "wrong").await;
    wait_for_recording(namespace, "recorder", "False").await;

    for (name, fields, _) in faults() {
        let spec =
            merged(one_shot_schedule(json!({"retries": 0, "failedHistoryLimit": 0, "deadlineSeconds": 60})), fields);
        namespace.add("EtcdBackupSchedule", name, spec).await;
    }
    for (name, _, cause) in faults() {
        let names_cause = |schedule: &Value| {
            let met = condition(schedule, "RecoveryPointMet");
            met["status"] == "False" && text(&met["message"]).contains(cause)
        };
        namespace.until(cause, &format!("etcdbackupschedules/{name}"), names_cause).await;
    }
    let status = namespace.status("sample").await;
    assert!(status.contains("no Secret absent") && status.contains("SignatureDoesNotMatch"), "{status}");
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap();
    let broken = faults().map(|(name, ..)| name);
    assert_firing(&deadlines(&env).await, now + FIRES_AFTER_S, &broken);

    // Only the working recorder moves its deadline.
    let scraped = wait::slowly_until("a later deadline", 2 * CONVERGE_TIMEOUT, async || {
        let all = deadlines(&env).await;
        let is_later = all["healthy"].1 > all["recorder"].1 + FIRES_AFTER_S;
        Ok(if is_later { Check::Ready(all) } else { Check::Pending(format!("{all:?}")) })
    });
    let scraped = scraped.await.unwrap();
    assert_firing(&scraped, scraped["recorder"].1 + FIRES_AFTER_S, &[&broken[..], &["recorder"]].concat());

    // Corrected Secrets take effect by themselves.
    for secret in ["rotated", "wrong"] {
        set_key(namespace, secret, bucket::KEY).await;
    }
    wait_for_recording(namespace, "recorder", "True").await;
    let is_met = |schedule: &Value| condition(schedule, "RecoveryPointMet")["status"] == "True";
    namespace.until("a repeated backup", "etcdbackupschedules/wrong-key", is_met).await;
}
