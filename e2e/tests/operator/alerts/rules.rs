//! Evaluates each rule with promtool, including its `for`.

use std::collections::BTreeSet;
use std::process::Command;

use quorate_e2e::binaries::tool;
use serde_json::{Value, json};

use crate::install::chart::template;

/// A metric without the prefix `quorate_operator_`, or a member's metric; the labels besides those of its cluster; its
/// value while all is well; and its value during the fault. `_` is no value, and `0+N` grows by N each minute.
type Series = (&'static str, &'static str, &'static str, &'static str);

const WANTED: Series = ("cluster_wanted_members", "", "3", "3");
const INCIDENT: &str = "cluster_last_incident_timestamp_seconds";
const SCHEDULE: &str = r#"schedule="s""#;
const RULE: &str = r#"subject="quota-1",maximum="max_keys""#;
const NO_BACKUPS: &str = "QuorateClusterHasNoBackups";

/// Returns a condition that exists only during the fault.
const fn condition(labels: &'static str) -> Series {
    ("condition", labels, "_", "1")
}

/// Each alert, with a fault that fires it. promtool's clock starts at 0.
#[rustfmt::skip]
pub const CASES: &[(&str, &[Series])] = &[
    ("QuorateClusterUnavailable", &[("cluster_available", "", "1", "0"), WANTED]),
    ("QuorateMembersMissing", &[("cluster_ready_members", "", "3", "2"), WANTED]),
    ("QuorateClusterNotReady", &[condition(r#"kind="EtcdCluster",condition="Ready",status="Unknown",reason="Failing""#)]),
    ("QuorateQuorumOnOneNode", &[condition(r#"kind="EtcdCluster",condition="QuorumHealthy",reason="QuorumOnOneNode""#)]),
    ("QuorateDatabaseFull", &[condition(r#"kind="EtcdCluster",condition="Degraded",reason="NoSpace""#)]),
    ("QuorateDatabaseFull", &[("etcd_debugging_server_alarms", r#"alarm_type="NOSPACE""#, "0", "1")]),
    ("QuorateDataCorrupt", &[condition(r#"kind="EtcdCluster",condition="DataIntact",status="False""#)]),
    ("QuorateDataCorrupt", &[(INCIDENT, r#"incident="corruption",member="m""#, "-3600", "0")]),
    ("QuorateMemberReplaced", &[(INCIDENT, r#"incident="replacement",member="m""#, "-3600", "0")]),
    ("QuorateMemberOutOfMemory", &[(INCIDENT, r#"incident="oom_kill",member="m""#, "-3600", "0")]),
    ("QuorateCertificateExpiring", &[("cluster_certificate_expiry_timestamp_seconds", r#"secret="s""#, "2592000", "864000")]),
    ("QuorateUpdateFailed", &[("cluster_update_failed", "", "0", "1")]),
    ("QuorateNobodyLeads", &[("leads", "", "1", "0")]),
    ("QuorateOperatorNotReady", &[("leads", "", "1", "1"), ("ready", "", "1", "0")]),
    ("QuorateResourceUndecodable", &[("undecodable_objects", "", "0", "1")]),
    ("QuorateOperatorFails", &[("reconciles_total", r#"result="ok""#, "0+50", "0+50"), ("reconciles_total", r#"result="error""#, "0+1", "0+10")]),
    ("QuorateClusterNotRestorable", &[condition(r#"kind="EtcdBackupSchedule",condition="AutoRestorable",status="False""#)]),
    (NO_BACKUPS, &[("condition", r#"kind="EtcdBackupSchedule""#, "1", "_"), WANTED]),
    ("QuorateBackupOverdue", &[("backup_deadline_timestamp_seconds", SCHEDULE, "3600", "600")]),
    ("QuorateBackupTooOld", &[("backup_last_success_timestamp_seconds", SCHEDULE, "-86400", "-93600")]),
    ("QuorateBackupsFail", &[("backup_consecutive_failures", SCHEDULE, "1", "2")]),
    ("QuorateBackupGap", &[("backup_gap", SCHEDULE, "0", "1")]),
    ("QuorateRehearsalFailed", &[("backup_rehearsal_failed", SCHEDULE, "0", "1")]),
    ("QuorateDatabaseNearlyFull", &[("etcd_mvcc_db_total_size_in_use_in_bytes", "", "80", "95"), ("etcd_server_quota_backend_bytes", "", "100", "100")]),
    ("QuorateQuotaNearlyFull", &[("quorate_quota_usage", RULE, "80", "95"), ("quorate_quota_maximum", RULE, "100", "100")]),
    ("QuorateRuleRefuses", &[("quorate_rule_refusals_total", RULE, "7", "0+1")]),
    ("QuorateAuditStalled", &[("quorate_audit_stalled", "", "0", "1")]),
];

/// Returns the full name of a series of [`CASES`], and all its labels.
pub fn name_and_labels((metric, own, ..): &Series) -> (String, Vec<&'static str>) {
    let (prefix, common): (_, &[_]) = match metric.split('_').next() {
        Some("etcd" | "quorate") => ("", &[r#"namespace="n""#, r#"quorate_io_cluster="c""#, r#"pod="m""#]),
        Some("cluster" | "condition" | "backup") => ("quorate_operator_", &[r#"namespace="n""#, r#"cluster="c""#]),
        _ => ("quorate_operator_", &[r#"pod="operator""#]),
    };
    (format!("{prefix}{metric}"), own.split_terminator(',').chain(common.iter().copied()).collect())
}

fn case(alert: &str, all: &[Series], has_fault: bool) -> Value {
    let minutes = if alert == NO_BACKUPS { 1450 } else { 45 };
    let input = all.iter().map(|series| {
        let (name, labels) = name_and_labels(series);
        let value = if has_fault { series.3 } else { series.2 };
        let step = if value.contains(['+', '_']) { "" } else { "+0" };
        json!({"series": format!("{name}{{{}}}", labels.join(",")), "values": format!("{value}{step}x{minutes}")})
    });
    // The runbooks and the summaries use these labels.
    let labels = if name_and_labels(&all[0]).1.len() > 2 { r#",namespace="n",cluster="c""# } else { "" };
    let query = format!(r#"count(ALERTS{{alertname="{alert}",alertstate="firing"{labels}}})"#);
    let samples = Vec::from_iter(has_fault.then(|| json!({"labels": "{}", "value": 1})));
    let check = json!({"expr": query, "eval_time": format!("{minutes}m"), "exp_samples": samples});
    json!({"interval": "1m", "input_series": Vec::from_iter(input), "promql_expr_test": [check]})
}

#[test]
fn every_alert_fires_on_its_fault_and_not_without() {
    let rendered = template("quorate-operator", &["metrics.rules.enabled=true"]).unwrap();
    let alerts = BTreeSet::from_iter(rendered.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")));
    assert_eq!(alerts, CASES.iter().map(|(alert, _)| *alert).collect());
    let rule = rendered.split("---\n").find(|object| object.contains("kind: PrometheusRule")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("rules.yaml"), rule.split_once("\nspec:\n").unwrap().1).unwrap();
    let tests = CASES.iter().flat_map(|(alert, series)| [false, true].map(|has_fault| case(alert, series, has_fault)));
    let file = dir.path().join("test.json");
    std::fs::write(
        &file,
        json!({"rule_files": ["rules.yaml"], "evaluation_interval": "5m", "tests": Vec::from_iter(tests)}).to_string(),
    )
    .unwrap();
    let output = Command::new(tool("promtool").unwrap()).args(["test", "rules"]).arg(&file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
