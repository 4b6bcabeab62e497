//! Tests how the chart `etcd` renders values that Kubernetes or Bitnami's chart treats in a special way.

use super::bitnami::assert_contains;
use super::chart::{chart, helm, template};

fn render(values: &[&str]) -> String {
    template("etcd", values).unwrap()
}

/// Returns the first rendered object of this kind.
pub(super) fn object<'a>(rendered: &'a str, kind: &str) -> &'a str {
    let line = format!("\nkind: {kind}\n");
    rendered.split("\n---").find(|object| object.contains(&line)).unwrap_or_else(|| panic!("no {kind}: {rendered}"))
}

#[test]
fn old_names_are_refused_only_if_they_contradict_new_ones() {
    for (old, new) in [
        ("statefulset.replicaCount=3", "replicaCount=3"),
        ("statefulset.podManagementPolicy=OrderedReady", "statefulset.podManagementPolicy=Parallel"),
        ("statefulset.updateStrategy=OnDelete", "updateStrategy.type=OnDelete"),
        ("statefulset.rollingUpdatePartition=2", "updateStrategy.rollingUpdate.partition=2"),
        ("envVarsConfigMap=tuning", "extraEnvVarsCM=tuning"),
        ("configFileConfigMap=settings", "configFileConfigMap="),
        ("securityContext.enabled=false", "podSecurityContext.enabled=false"),
        ("securityContext.fsGroup=0", "podSecurityContext.fsGroup=0"),
        ("securityContext.runAsUser=2000", "containerSecurityContext.runAsUser=2000"),
        ("allowNoneAuthentication=false", "auth.rbac.create=true"),
    ] {
        let refusal = template("etcd", &["auth.rbac.create=false", old]).expect_err(old);
        assert_contains(&refusal, &[&format!("\n{}: has no effect", old.split('=').next().unwrap())]);
        render(&["auth.rbac.create=false", "auth.token.enabled=false", old, new]);
    }
}

#[test]
fn labels_annotations_selectors_and_variables_are_strings() {
    let maps = [
        "commonAnnotations",
        "commonLabels",
        "networkPolicy.ingressNSMatchLabels",
        "networkPolicy.ingressNSPodMatchLabels",
        "nodeSelector",
        "persistence.annotations",
        "persistence.labels",
        "podAnnotations",
        "podLabels",
        "service.annotations",
    ];
    let values = maps.map(|map| format!("{map}.{}=true", map.replace('.', "-"))).join(",");
    let variable = "extraEnvVars[0].name=ETCD_QUOTA_BACKEND_BYTES,extraEnvVars[0].value=8000000000";
    let rendered = render(&["networkPolicy.allowExternal=false", &values, variable]).replace("\":\"", ": \"");
    for map in maps {
        assert_contains(&rendered, &[&format!("{}: \"true\"", map.replace('.', "-"))]);
    }
    assert_contains(&rendered, &["value: \"8000000000\""]);
}

#[test]
fn unique_variables_have_the_values_of_duplicate_ones() {
    let variables = [
        "extraEnvVars[0].name=BEFORE,extraEnvVars[0].value=$(ETCD_LOG_LEVEL)",
        "extraEnvVars[1].name=ETCD_LOG_LEVEL,extraEnvVars[1].value=warn",
        "extraEnvVars[2].name=AFTER,extraEnvVars[2].value=$(ETCD_LOG_LEVEL)",
        "extraEnvVars[3].name=MY_POD_NAME,extraEnvVars[3].valueFrom.fieldRef.fieldPath=metadata.name",
    ]
    .join(",");
    let rendered = render(&[&variables, "uniqueEnvVars=true"]);
    assert_contains(&rendered, &[r#""BEFORE","value":"info""#, r#""AFTER","value":"$(ETCD_LOG_LEVEL)""#]);
    assert_contains(&rendered, &[r#""ETCD_LOG_LEVEL","value":"warn""#]);
    for name in [r#""name":"ETCD_LOG_LEVEL""#, r#""name":"MY_POD_NAME""#] {
        assert_eq!(rendered.matches(name).count(), 1, "{rendered}");
        assert_eq!(render(&[&variables, "uniqueEnvVars=false"]).matches(name).count(), 2);
    }
    assert!(rendered.find(r#""MY_POD_NAME""#) < rendered.find("$(MY_POD_NAME)"), "{rendered}");
}

#[test]
fn scale_down_never_deletes_pvcs() {
    let policy = ["enabled=true", "whenScaled=Delete", "whenDeleted=Delete"];
    let policy = policy.map(|value| format!("persistentVolumeClaimRetentionPolicy.{value}")).join(",");
    assert_contains(&render(&[&policy]), &["whenScaled: Retain", "whenDeleted: Delete"]);
}

#[test]
fn renders_are_identical_and_have_no_generated_secret() {
    let values = ["disasterRecovery.enabled=true"];
    let rendered = render(&values);
    assert_eq!(rendered, render(&values));
    assert!(!rendered.contains("kind: Secret"), "{rendered}");
}

#[test]
fn values_that_yaml_may_have_changed_are_refused() {
    let render_file = |text: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let values = format!("--values={}", file.path().display());
        helm(&["template", "db", &chart("etcd"), "--kube-version=1.36", "--set=image.registry=r.test", &values])
    };
    for (values, scalar) in [
        ("auth: {rbac: {rootPassword: @}}", "012345"),
        ("auth: {rbac: {rootPassword: @}}", "no"),
        ("image: {tag: @}", "1.10"),
        ("disasterRecovery: {enabled: true, store: {options: {a: @}}}", "012345"),
        ("{replicaCount: 0, disasterRecovery: {restore: {id: @}}}", "0101"),
        ("podLabels: {version: @}", "1.10"),
        ("extraEnvVars: [{name: A, value: @}]", "12345678901234567890"),
    ] {
        assert_contains(&render_file(&values.replace('@', scalar)).expect_err(values), &["in quotes"]);
        render_file(&values.replace('@', &format!("'{scalar}'"))).unwrap();
    }
    // --set keeps the digits.
    assert_contains(&render(&["auth.rbac.rootPassword=0"]), &["etcd-root-password: MA=="]);
    assert_contains(&render(&["autoCompactionRetention=0"]), &[r#""ETCD_AUTO_COMPACTION_RETENTION","value":"0""#]);
}

#[test]
fn metrics_leave_restricted_client_port_closed() {
    let metrics = "metrics.enabled=true,metrics.podMonitor.enabled=true,metrics.podMonitor.scheme=https";
    assert_contains(&render(&[metrics]), &["port: client\n", "scheme:", r#"prometheus.io/port: "2379""#]);
    let rendered = render(&[metrics, "networkPolicy.allowExternal=false,auth.rbac.create=false"]);
    let policy = object(&rendered, "NetworkPolicy");
    assert_contains(policy, &["[{port: 2379}]\n      from:", "[{port: 9090}]"]);
    assert_eq!(policy.matches("2379").count(), 1, "{policy}");
    assert_contains(&rendered, &[r#"prometheus.io/port: "9090""#]);
    let monitor = object(&rendered, "PodMonitor");
    assert!(monitor.contains("port: metrics") && !monitor.contains("https"), "{monitor}");
}

#[test]
fn kept_secret_is_not_pruned_and_keeps_common_sync_options() {
    let common = r"commonAnnotations.argocd\.argoproj\.io/sync-options=ServerSideApply=true";
    assert_contains(object(&render(&[common]), "Job"), &["ServerSideApply=true,Prune=false", r#"sync-wave: "-1""#]);
    let rendered = render(&[common, "auth.rbac.rootPassword=a"]);
    let annotations = ["sync-options: ServerSideApply=true,Prune=false", "kustomize.toolkit.fluxcd.io/prune: disabled"];
    assert_contains(object(&rendered, "Secret"), &annotations);
}
