//! Tests the Helm charts: value validation, rendered objects, and install, upgrade and uninstall.

use std::process::Command;

use hyper::Method;
use quorate_e2e::binaries::{self, Flavour, tool};
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Image, IpStack, Kubernetes};
use serde_json::{Value, json};

use crate::install::bitnami::assert_contains;
use crate::install::etcd_values::object;
use crate::install::quickstart;
use crate::support::etcdctl::etcdctl;
use crate::support::namespace::{resource, single_member_spec};

pub(crate) fn chart(name: &str) -> String {
    binaries::repository().join("charts").join(name).display().to_string()
}

/// Runs helm without a Kubernetes cluster. Returns its output, or its error message if it fails.
pub(super) fn helm(arguments: &[&str]) -> Result<String, String> {
    let home = tempfile::tempdir().unwrap();
    let output = Command::new(tool("helm").unwrap()).args(arguments).env("HOME", home.path()).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr) + &text(&output.stdout)) }
}

/// Renders a chart with a registry and these values.
pub(crate) fn template(name: &str, values: &[&str]) -> Result<String, String> {
    let chart = chart(name);
    let mut arguments = vec!["template", "release", &chart, "--kube-version", "1.36", "--namespace", "here"];
    match name {
        "quorate-operator" => arguments.push("--set=registry.mirror=registry.test"),
        "etcd" => arguments.push("--set=image.registry=registry.test"),
        _ => {}
    }
    arguments.extend(values.iter().flat_map(|value| ["--set", value]));
    helm(&arguments)
}

#[test]
fn charts_pass_helm_lint() {
    for name in ["quorate-operator", "etcd-cluster", "etcd"] {
        helm(&["lint", "--strict", &chart(name)]).unwrap();
    }
}

#[test]
fn charts_pull_only_from_registry_that_user_has_named() {
    for (name, key) in [("quorate-operator", "registry.mirror"), ("etcd", "image.registry")] {
        let unset = helm(&["template", "release", &chart(name), "--kube-version=1.36"]);
        for refused in [unset, template(name, &[&format!("{key}=docker.io")])] {
            assert_contains(&refused.unwrap_err(), &[&format!("{key}: ")]);
        }
        assert!(!template(name, &[]).unwrap().contains("ghcr.io"));
        // The names in the archives, for nodes that have loaded them.
        let local = template(name, &[&format!("{key}=ghcr.io,image.pullPolicy=Always")]).unwrap();
        assert!(local.contains("imagePullPolicy: Never") && !local.contains("imagePullPolicy: Always"), "{local}");
    }
    let operator_only = "registry.mirror=,image.repository=r.test/op";
    template("quorate-operator", &[operator_only]).unwrap_err();
    template("quorate-operator", &[operator_only, "memberImage=r.test/server:v1"]).unwrap();
    template("etcd", &["image.registry=,image.repository=team/quorate"]).unwrap_err();
    template("etcd", &["image.registry=,image.repository=r.test/quorate"]).unwrap();
    template("etcd", &["disasterRecovery.enabled=true,disasterRecovery.image.registry=docker.io"]).unwrap_err();
    assert!(!template("quorate-operator", &["metrics.rules.enabled=true"]).unwrap().contains("runbook_url"));
}

/// Asserts that the rendered chart contains `effect` with this value, and that `default`, the chart rendered
/// without values, doesn't.
#[track_caller]
fn assert_renders(chart: &str, default: &str, value: &str, effect: &str) {
    let rendered = template(chart, &[value]).unwrap();
    assert!(rendered.contains(effect), "{value}: no {effect:?} in {rendered}");
    assert!(!default.contains(effect), "{effect:?} is there without {value}");
}

#[test]
fn operator_chart_renders_each_value() {
    let default = template("quorate-operator", &[]).unwrap();
    for (value, effect) in [
        ("replicas=3", "replicas: 3"),
        ("registry.mirror=r.example/copies", "image: r.example/copies/quorate/quorate-operator:v"),
        ("registry.mirror=r.example/copies", "--worker-image=r.example/copies/quorate/quorate-operator:v"),
        ("registry.mirror=r.example/copies", "--registry=r.example/copies"),
        ("registry.pullSecrets={a,b}", "- name: a\n        - name: b"),
        ("registry.pullSecrets={a,b}", "--pull-secrets=a,b"),
        ("proxy.https=http://p.test:3128", "- --https-proxy=http://p.test:3128"),
        ("proxy.http=http://p.test:3128", "- --http-proxy=http://p.test:3128"),
        ("proxy.exceptions=.s3.test", "- \"--no-proxy=.s3.test\""),
        ("image.repository=r.example/op", "image: r.example/op:v"),
        ("image.tag=x", "image: registry.test/quorate/quorate-operator:x"),
        ("image.pullPolicy=Always", "imagePullPolicy: Always"),
        ("imagePullSecrets={pull}", "- name: pull"),
        ("memberImage=r.example/etcd:v3.7.3", "--image=r.example/etcd:v3.7.3"),
        ("updates.atOnce=0", "--updates-at-once=0"),
        ("log.level=debug", "--log-level=debug"),
        ("log.format=text", "--log-format=text"),
        ("watchNamespace=team", "--namespace=team"),
        ("serviceAccount.name=robot", "serviceAccountName: robot"),
        ("serviceAccount.annotations.a=b", "a: b"),
        ("resources.limits.cpu=2", "cpu: 2"),
        ("nodeSelector.disk=fast", "disk: fast"),
        ("tolerations[0].key=k", "- key: k"),
        ("affinity.nodeAffinity.x=y", "x: \"y\""),
        ("priorityClassName=high", "priorityClassName: high"),
        ("podLabels.team=x", "team: x"),
        ("podAnnotations.note=x", "note: x"),
        ("metrics.port=9090", "--listen-address=0.0.0.0:9090"),
        ("metrics.podMonitor.enabled=true", "kind: PodMonitor"),
        ("metrics.podMonitor.enabled=true", "honorLabels: true"),
        ("metrics.podMonitor.enabled=false", "--pod-monitors=false"),
        ("metrics.podMonitor.labels.release=stack", "--pod-monitor-labels=release=stack"),
        ("metrics.rules.enabled=true,metrics.rules.certificateExpirySeconds=7200", "< 7200"),
        ("platformAssignsIds=true", "--platform-assigns-ids=true"),
        ("platformAssignsIds=false", "--platform-assigns-ids=false"),
        ("metrics.rules.enabled=true", "kind: PrometheusRule"),
        (
            "metrics.rules.enabled=true,metrics.rules.runbooks=https://d.test",
            "runbook_url: https://d.test/docs/operator/",
        ),
        ("metrics.rules.enabled=true,metrics.rules.labels.team=x", "team: x"),
        ("metrics.rules.enabled=true,metrics.rules.backupAgeSeconds=3600", "> 3600"),
        ("metrics.dashboards.enabled=true", "grafana_dashboard: \"1\""),
        ("metrics.dashboards.enabled=true", "quorate-members.json: |\n    {"),
        ("metrics.dashboards.enabled=true,metrics.dashboards.annotations.grafana_folder=x", "grafana_folder: x"),
        ("networkPolicy.enabled=true", "kind: NetworkPolicy"),
    ] {
        assert_renders("quorate-operator", &default, value, effect);
    }
}

#[test]
fn operator_chart_omits_disabled_parts() {
    let default = template("quorate-operator", &[]).unwrap();
    for (value, gone) in [
        ("crds.install=false", "kind: CustomResourceDefinition"),
        ("crds.keep=false", "helm.sh/resource-policy: keep"),
        ("crds.keep=false", "argocd.argoproj.io/sync-options: Prune=false"),
        ("crds.keep=false", "kustomize.toolkit.fluxcd.io/prune: disabled"),
        ("rbac.aggregate=false", "aggregate-to-"),
        ("rbac.create=false", "kind: ClusterRole"),
        ("serviceAccount.create=false", "kind: ServiceAccount\nmetadata"),
        ("podDisruptionBudget.enabled=false", "kind: PodDisruptionBudget"),
        ("platformAssignsIds=true", "runAsUser: 65532"),
        ("watchNamespace=team", "kind: ClusterRole"),
        ("watchNamespace=team", "kind: ValidatingAdmissionPolicy"),
        ("admissionPolicy=false", "kind: ValidatingAdmissionPolicy"),
    ] {
        assert!(default.contains(gone), "{gone:?} is never there");
        assert!(!template("quorate-operator", &[value]).unwrap().contains(gone), "{value}: {gone:?} is still there");
    }
    // The chart detects OpenShift by its `security.openshift.io` API group.
    let chart = chart("quorate-operator");
    let known =
        ["--kube-version", "1.36", "--api-versions", "security.openshift.io/v1", "--set=registry.mirror=r.test"];
    let openshift = helm(&[&["template", "release", &chart][..], &known].concat()).unwrap();
    assert!(!openshift.contains("runAsUser: 65532"), "{openshift}");
    let digest = format!("sha256:{}", "0".repeat(64));
    let pinned = template("quorate-operator", &[&format!("image.digest={digest}")]).unwrap();
    assert!(pinned.contains(&format!("image: registry.test/quorate/quorate-operator@{digest}")), "{pinned}");
}

#[test]
fn operator_chart_monitors_where_the_prometheus_operator_is_installed() {
    let (chart, kinds) = (chart("quorate-operator"), ["PodMonitor", "PrometheusRule"]);
    let crds = kinds.map(|kind| format!("--api-versions=monitoring.coreos.com/v1/{kind}"));
    for (value, expected) in [
        ("replicas=2", [true, true]),
        ("metrics.rules.enabled=false", [true, false]),
        ("metrics.podMonitor.enabled=false", [false, false]),
    ] {
        let values = format!("--set=registry.mirror=registry.test,{value}");
        let rendered = helm(&["template", &chart, "--kube-version=1.36", &crds[0], &crds[1], &values]).unwrap();
        assert_eq!(kinds.map(|kind| rendered.contains(&format!("\nkind: {kind}\n"))), expected, "{value}");
    }
}

#[test]
fn user_roles_cover_every_crd_and_write_neither_status_nor_members() {
    // `--reuse-values` lacks the value. An installation for one namespace must ask for the roles.
    for values in ["rbac.aggregate=null", "rbac.aggregate=true,watchNamespace=team"] {
        let rendered = template("quorate-operator", &[values]).unwrap();
        let role = |name: &str| rendered.split("---\n").find(|object| object.contains(name)).unwrap();
        let (view, edit) = (role("name: release-quorate-operator-view"), role("name: release-quorate-operator-edit"));
        for file in crd_files() {
            let plural = file.trim_end_matches(".yaml");
            assert!(view.contains(plural), "{plural}: {view}");
            assert_eq!(edit.contains(plural), plural != "etcdmembers", "{plural}: {edit}");
        }
        let mut verbs = view.lines().filter_map(|line| line.trim().strip_prefix("verbs: "));
        assert!(verbs.all(|verbs| ["[get]", "[get, list, watch]"].contains(&verbs)), "{view}");
        assert!(!edit.contains("/status") && !edit.contains('*') && !edit.contains("aggregate-to-view"), "{edit}");
    }
}

#[test]
fn cluster_chart_renders_documented_schedule_under_cluster_name() {
    let page = std::fs::read_to_string(binaries::repository().join("docs/operator/cluster-chart.md")).unwrap();
    let example = page.split_once("# protected.yaml\n").unwrap().1.split("```").next().unwrap();
    let values = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&values, example).unwrap();
    let (chart, values) = (chart("etcd-cluster"), format!("--values={}", values.path().display()));
    let rendered = helm(&["template", "release", &chart, "--kube-version=1.36", "--set=name=db", &values]).unwrap();
    let schedule = rendered.split_once("kind: EtcdBackupSchedule\nmetadata:\n  name: db\n").unwrap().1;
    assert!(schedule.contains("clusterName: db\n") && schedule.contains("recorder: {}"), "{schedule}");
    assert_eq!(rendered.matches("bucket: etcd-backups").count(), 2, "{rendered}");
    assert!(!template("etcd-cluster", &[]).unwrap().contains("EtcdBackupSchedule"));
}

#[test]
fn cluster_chart_bootstraps_from_store_of_its_schedule() {
    let schedule = "backupSchedule.schedule=@daily,backupSchedule.store.s3.bucket=own,\
                    backupSchedule.encryption.identitySecret=key";
    for (bootstrap, is_from_schedule) in [
        ("spec.replicas=3", true),
        ("spec.bootstrap.auto.store.s3.bucket=own", true),
        ("spec.bootstrap.auto.clusterId=c1", true),
        ("spec.bootstrap.auto.store.s3.bucket=other", false),
        ("spec.bootstrap.restore.backupName=old", false),
    ] {
        let rendered = template("etcd-cluster", &[schedule, bootstrap]).unwrap();
        let cluster = object(&rendered, "EtcdCluster");
        let has_all = ["auto:", "bucket: own", "identitySecret: key"].iter().all(|part| cluster.contains(part));
        assert_eq!((has_all, cluster.contains("identitySecret")), (is_from_schedule, is_from_schedule), "{cluster}");
    }
}

#[test]
fn cluster_chart_renders_each_value() {
    let default = template("etcd-cluster", &[]).unwrap();
    for (value, effect) in [
        ("name=other", "name: other"),
        ("name=no", "name: \"no\""),
        ("spec.replicas=5", "replicas: 5"),
        ("spec.etcd.snapshotCount=7", "snapshotCount: 7"),
        ("networkPolicy.enabled=true", "quorate.io/client: \"true\""),
        ("spec.resources.requests.cpu=2", "cpu: 2"),
        ("spec.podTemplate.nodeSelector=null", "nodeSelector: null"),
        ("spec=null", "spec:\n  {}"),
    ] {
        assert_renders("etcd-cluster", &default, value, effect);
    }
    let peers = ["networkPolicy.enabled=true", "networkPolicy.peers[0].ipBlock.cidr=192.0.2.0/24"];
    let rendered = template("etcd-cluster", &peers).unwrap();
    assert!(rendered.split_once("port: 2380").unwrap().0.contains("192.0.2.0/24"), "{rendered}");
    // A selector without labels would allow every pod.
    let closed = template("etcd-cluster", &["networkPolicy.enabled=true", "networkPolicy.clientLabels=null"]).unwrap();
    assert!(closed.contains("quorate-backup") && !closed.contains("quorate.io/client"), "{closed}");
    assert!(!closed.contains("null") && !closed.contains("matchLabels: {}"), "{closed}");
}

#[test]
fn schema_errors_name_invalid_value() {
    for (name, value, field) in [
        ("quorate-operator", "replicas=0", "/replicas"),
        ("quorate-operator", "replicaCount=2", "replicaCount"),
        ("quorate-operator", "image.digest=latest", "/image/digest"),
        ("quorate-operator", "registry.mirror=https://r.example/", "/registry/mirror"),
        ("quorate-operator", "memberImage=etcd", "/memberImage"),
        ("quorate-operator", "proxy.https=p.test:3128", "/proxy/https"),
        ("quorate-operator", "log.level=verbose", "/log/level"),
        ("quorate-operator", "watchNamespace=Team", "/watchNamespace"),
        ("quorate-operator", "metrics.port=80", "/metrics/port"),
        ("quorate-operator", "metrics.rules.backupAgeSeconds=0", "/metrics/rules/backupAgeSeconds"),
        ("etcd-cluster", "spec.replicas=10", "/spec/replicas"),
        ("etcd-cluster", "name=Big", "/name"),
        ("etcd-cluster", "spec.nonsense=5", "nonsense"),
        ("etcd-cluster", "spec.storage.sise=1Gi", "sise"),
        ("etcd-cluster", "spec.storage.size=1Gb", "/spec/storage/size"),
        ("etcd-cluster", "spec.resources.limits.memory=1Gb", "/spec/resources/limits/memory"),
        ("etcd-cluster", "spec.podTemplate.tolerations[0].kye=disk", "kye"),
        ("etcd-cluster", "networkPolicy.clients[0].podSelector.matchLabel.app=a", "matchLabel"),
        ("etcd-cluster", "networkPolicy.clients[0].ipBlock.cird=10.0.0.0/8", "cird"),
        ("etcd-cluster", "replicas=3", "replicas"),
        ("etcd-cluster", "backupSchedule.clusterName=other", "clusterName"),
        ("etcd-cluster", "backupSchedule.retention.keepLats=3", "keepLats"),
    ] {
        let refusal = template(name, &[value]).expect_err(value);
        assert!(refusal.contains(field), "{value}: {refusal}");
    }
}

/// Two namespaces have a cluster of the same name, and one of them lacks a member.
#[test]
fn alerts_distinguish_same_named_clusters_by_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let rendered = template("quorate-operator", &["metrics.rules.enabled=true"]).unwrap();
    let rule = rendered.split("---\n").find(|object| object.contains("kind: PrometheusRule")).unwrap();
    // The `spec` of a PrometheusRule is a plain Prometheus rule file.
    let groups = rule.split_once("\nspec:\n").unwrap().1.lines().map(|line| line.get(2..).unwrap_or_default());
    std::fs::write(dir.path().join("rules.yaml"), groups.collect::<Vec<_>>().join("\n")).unwrap();
    let series = |metric: &str, namespace: &str, value: u8| {
        let series =
            format!(r#"quorate_operator_cluster_{metric}_members{{namespace="{namespace}",cluster="sample"}}"#);
        json!({"series": series, "values": format!("{value}+0x30")})
    };
    let alert = r#"ALERTS{alertname="QuorateMembersMissing",alertstate="firing",cluster="sample",namespace="a",severity="warning"}"#;
    let check = json!({
        "rule_files": ["rules.yaml"],
        "tests": [{
            "interval": "1m",
            "input_series": [series("ready", "a", 2), series("wanted", "a", 3), series("ready", "b", 3), series("wanted", "b", 3)],
            "promql_expr_test": [{"expr": r#"ALERTS{alertname="QuorateMembersMissing",alertstate="firing"}"#, "eval_time": "20m",
                "exp_samples": [{"labels": alert, "value": 1}]}],
        }],
    });
    let file = dir.path().join("test.json");
    std::fs::write(&file, check.to_string()).unwrap();
    let output = Command::new(tool("promtool").unwrap()).args(["test", "rules"]).arg(&file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn every_alert_links_to_its_runbook() {
    let page = std::fs::read_to_string(binaries::repository().join("docs/operator/runbooks.md")).unwrap();
    let values = ["metrics.rules.enabled=true", "metrics.rules.runbooks=https://d.test"];
    let manifest = template("quorate-operator", &values).unwrap();
    let alerts: Vec<&str> = manifest.split("- alert: ").skip(1).collect();
    let runbooks: Vec<&str> = page.split("\n## ").skip(1).collect();
    assert_eq!(alerts.len(), runbooks.len());
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        let url = format!("runbook_url: https://d.test/docs/operator/runbooks.md#{}", name.to_lowercase());
        assert!(alert.lines().any(|line| line.trim() == url), "{alert}");
        let runbook = runbooks.iter().find(|runbook| runbook.lines().next() == Some(name)).expect(name);
        for part in ["**Meaning.**", "**Impact.**", "**Diagnosis.**", "```sh\n", "**Mitigation.**"] {
            assert!(runbook.contains(part), "the runbook of {name} lacks {part:?}");
        }
    }
}

pub struct HelmEnv {
    pub kubernetes: Kubernetes,
}

impl HelmEnv {
    pub async fn start() -> HelmEnv {
        HelmEnv::with_stack(IpStack::V4).await
    }

    pub async fn with_stack(stack: IpStack) -> HelmEnv {
        let kubernetes = Kubernetes::builder()
            .stack(stack)
            .image(Image::server(Flavour::under_test()))
            .image(Image::Operator)
            .start()
            .await
            .unwrap();
        HelmEnv { kubernetes }
    }

    pub async fn kubectl(&self, arguments: &[&str]) -> String {
        self.kubernetes.kubectl(arguments).await.unwrap().success().unwrap()
    }

    pub async fn helm(&self, arguments: &[&str]) -> String {
        self.kubernetes.helm(arguments).await.unwrap().success().unwrap()
    }

    /// Creates a namespace that enforces the strictest level of Pod Security.
    pub async fn namespace(&self, name: &str) {
        self.kubectl(&["create", "namespace", name]).await;
        self.kubectl(&["label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted"]).await;
    }

    pub async fn install_operator(&self, command: &str, release: &str, namespace: &str, values: &[&str]) {
        let images = [Image::Operator, Image::server(Flavour::under_test())];
        self.install_operator_chart(&chart("quorate-operator"), images, &[command, release], namespace, values).await;
    }

    /// Like [`HelmEnv::install_operator`], but with another chart, and other images of the operator and the members.
    /// `what` is the command and the name of the release.
    pub async fn install_operator_chart(
        &self,
        chart: &str,
        [operator, member]: [Image; 2],
        what: &[&str; 2],
        namespace: &str,
        values: &[&str],
    ) {
        let (operator, member) = (operator.name(), member.name());
        let (repository, tag) = operator.rsplit_once(':').unwrap();
        let image =
            format!("image.repository={repository},image.tag={tag},image.pullPolicy=Never,memberImage={member}");
        let mut arguments = what.to_vec();
        arguments.extend([chart, "--namespace", namespace, "--set", &image, "--wait", "--timeout=3m"]);
        arguments.extend(values.iter().flat_map(|value| ["--set", value]));
        self.helm(&arguments).await;
    }

    pub async fn install_cluster(&self, command: &str, release: &str, namespace: &str, replicas: u8, more: &[&str]) {
        self.install_cluster_chart(&chart("etcd-cluster"), &[command, release], namespace, replicas, more).await;
    }

    /// Like [`HelmEnv::install_cluster`], but with another chart. `what` is the command and the name of the release.
    pub async fn install_cluster_chart(
        &self,
        chart: &str,
        what: &[&str; 2],
        namespace: &str,
        replicas: u8,
        more: &[&str],
    ) {
        let values = format!("spec.replicas={replicas},spec.image.pullPolicy=Never,spec.storage.size=1Gi");
        let mut arguments = what.to_vec();
        arguments.extend([chart, "--namespace", namespace, "--set", &values]);
        arguments.extend(more.iter().flat_map(|value| ["--set", value]));
        self.helm(&arguments).await;
        let ec = format!("ec/{}", what[1]);
        let ready = format!("--for=jsonpath={{.status.ready}}={replicas}/{replicas}");
        self.kubectl(&["wait", "--namespace", namespace, &ready, &ec, "--timeout=150s"]).await;
        self.kubectl(&["wait", "--namespace", namespace, "--for=condition=Available", &ec, "--timeout=150s"]).await;
    }

    async fn etcdctl(&self, cluster: &str, namespace: &str, arguments: &[&str]) -> String {
        etcdctl(&self.kubernetes, cluster, namespace, arguments).await
    }

    /// Returns whether RBAC allows a service account this action.
    async fn can_i(&self, account: &str, arguments: &[&str]) -> bool {
        let account = format!("--as=system:serviceaccount:{account}");
        let arguments = [&["auth", "can-i"], arguments, &[account.as_str()]].concat();
        self.kubernetes.kubectl(&arguments).await.unwrap().stdout.trim() == "yes"
    }

    /// Returns the log of the operator's pods. Fails if Kubernetes has refused any of their requests.
    async fn assert_no_rbac_errors(&self) -> String {
        let selector = "--selector=app.kubernetes.io/name=quorate-operator";
        let log = self.kubectl(&["logs", "--namespace=quorate-system", selector, "--prefix", "--tail=-1"]).await;
        assert!(!log.contains("forbidden"), "{log}");
        log
    }

    /// Returns the names of the remaining objects of these kinds.
    async fn remaining(&self, namespace: &str, kinds: &str) -> String {
        self.kubectl(&["get", kinds, "--namespace", namespace, "--output=name"]).await
    }

    async fn until_none(&self, namespace: &str, plural: &str, group: &str) {
        let path = format!("{group}/namespaces/{namespace}/{plural}");
        let none = |list: &Value| list["items"].as_array().is_some_and(Vec::is_empty);
        self.kubernetes.api().until(&format!("no {plural} any more"), CONVERGE_TIMEOUT, &path, none).await.unwrap();
    }
}

#[tokio::test]
async fn helm_installs_upgrades_and_uninstalls_operator_and_cluster() {
    let env = HelmEnv::start().await;
    env.namespace("quorate-system").await;
    env.namespace("prod").await;
    env.install_operator("install", "quorate-operator", "quorate-system", &[]).await;
    env.install_cluster("install", "sample", "prod", 3, &[]).await;
    assert_eq!(env.etcdctl("sample", "prod", &["put", "greeting", "hello"]).await.trim(), "OK");
    assert_eq!(env.etcdctl("sample", "prod", &["get", "greeting"]).await.trim(), "greeting\nhello");

    env.kubectl(&["scale", "ec/sample", "--namespace=prod", "--replicas=1"]).await;
    let one = "--for=jsonpath={.status.ready}=1/1";
    env.kubectl(&["wait", "--namespace=prod", one, "ec/sample", "--timeout=150s"]).await;
    let settled = "--for=jsonpath={.status.phase}=Running";
    env.kubectl(&["wait", "--namespace=prod", settled, "ec/sample", "--timeout=150s"]).await;
    assert_eq!(env.etcdctl("sample", "prod", &["get", "greeting"]).await.trim(), "greeting\nhello");

    assert!(env.assert_no_rbac_errors().await.contains("Promote"));
    let notes = env.helm(&["get", "notes", "quorate-operator", "--namespace=quorate-system"]).await;
    let example = notes.split_once("<<EOF\n").and_then(|(_, rest)| rest.split_once("  EOF")).unwrap().0;
    let checks = ["create", "--dry-run=server", "--filename=-"];
    env.kubernetes.kubectl_with_input(&checks, example).await.unwrap().success().unwrap();

    check_upgrade_updates_crd(&env).await;
    assert_eq!(env.etcdctl("sample", "prod", &["get", "greeting"]).await.trim(), "greeting\nhello");
    check_least_privilege(&env).await;
    check_user_roles(&env).await;
    check_admin_creates_cluster_and_user(&env).await;
    env.assert_no_rbac_errors().await;
    check_uninstall_keeps_only_pvcs_and_crds(&env).await;

    // The CRDs are still installed. Two operators that watch one namespace each must both be active.
    for team in ["red", "blue"] {
        env.namespace(team).await;
        let release = format!("{team}-operator");
        let values = [&format!("watchNamespace={team}"), "crds.install=false", "replicas=1"];
        env.install_operator("install", &release, "quorate-system", &values).await;
        env.install_cluster("install", "small", team, 1, &[]).await;
        let account = format!("quorate-system:{release}-quorate-operator");
        assert!(env.can_i(&account, &["list", "pods", &format!("--namespace={team}")]).await);
        assert!(!env.can_i(&account, &["list", "pods", "--namespace=prod"]).await);
    }
    check_retained_pv_needs_no_rbac(&env, "blue").await;
    check_deleted_pvc_runbook(&env, "blue").await;
    let cluster = chart("etcd-cluster");
    let renamed = ["upgrade", "small", &cluster, "--namespace=red", "--set", "name=other"];
    let refusal = env.kubernetes.helm(&renamed).await.unwrap();
    assert!(refusal.code != 0 && refusal.stderr.contains("can't be renamed"), "{refusal:?}");
    // A namespace can be deleted with everything in it.
    env.kubectl(&["delete", "namespace", "red", "--timeout=120s"]).await;
}

async fn check_upgrade_updates_crd(env: &HelmEnv) {
    let crd = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/etcdclusters.quorate.io";
    let api = env.kubernetes.api();
    let columns = |object: &Value| object["spec"]["versions"][0]["additionalPrinterColumns"].clone();
    let before = api.expect(Method::GET, crd, None).await.unwrap();
    let mut older = before.clone();
    older["spec"]["versions"][0]["additionalPrinterColumns"].as_array_mut().unwrap().truncate(1);
    api.expect(Method::PUT, crd, Some(&older)).await.unwrap();
    env.install_operator("upgrade", "quorate-operator", "quorate-system", &["replicas=1"]).await;
    let after = api.expect(Method::GET, crd, None).await.unwrap();
    assert_eq!(columns(&after), columns(&before));
    // Wait until only one operator pod is left. Helm doesn't wait for the other pod to terminate, and reading the
    // operator's logs would fail if that pod vanished meanwhile.
    let one = |list: &Value| list["items"].as_array().is_some_and(|pods| pods.len() == 1);
    api.until("one pod of the operator", CONVERGE_TIMEOUT, "/api/v1/namespaces/quorate-system/pods", one)
        .await
        .unwrap();
}

async fn check_least_privilege(env: &HelmEnv) {
    let account = "quorate-system:quorate-operator";
    for (can_i, arguments) in [
        (true, ["get", "secrets", "--all-namespaces"]),
        (false, ["list", "secrets", "--all-namespaces"]),
        (false, ["watch", "secrets", "--all-namespaces"]),
        (false, ["delete", "secrets", "--all-namespaces"]),
        (false, ["get", "configmaps", "--all-namespaces"]),
        (false, ["create", "pods", "--subresource=exec"]),
        (false, ["update", "etcdclusters.quorate.io", "--all-namespaces"]),
        (false, ["create", "clusterroles", "--all-namespaces"]),
        (false, ["get", "leases", "--namespace=prod"]),
    ] {
        assert_eq!(env.can_i(account, &arguments).await, can_i, "{arguments:?}");
    }
}

async fn check_admin_creates_cluster_and_user(env: &HelmEnv) {
    let admin = ["--namespace=prod", "--as=system:serviceaccount:prod:admin"];
    let storage = json!({"size": "1Gi", "reclaim": {"onDelete": "Delete"}});
    let cluster = single_member_spec(json!({"auth": {"enabled": true}, "storage": storage}));
    let user = json!({"clusterName": "own", "prefixes": [{"prefix": "app/"}]});
    let manifests = format!("{}\n{}", resource("EtcdCluster", "own", cluster), resource("EtcdUser", "app", user));
    let apply = [&admin[..], &["apply", "--filename=-"]].concat();
    env.kubernetes.kubectl_with_input(&apply, &manifests).await.unwrap().success().unwrap();
    for command in [
        "wait etcduser/app --for=condition=Ready --timeout=150s",
        "get secret/app",
        "delete etcduser/app etcdcluster/own --cascade=foreground",
    ] {
        env.kubectl(&Vec::from_iter(command.split(' ').chain(admin))).await;
    }
}

async fn check_user_roles(env: &HelmEnv) {
    for (role, writes) in [("view", false), ("edit", true), ("admin", true)] {
        let account = format!("prod:{role}");
        let (granted, subject) = (format!("--clusterrole={role}"), format!("--serviceaccount={account}"));
        env.kubectl(&["create", "rolebinding", role, &granted, &subject, "--namespace=prod"]).await;
        for (can_i, request) in [
            (true, "list etcdmembers"),
            (writes, "create etcdclusters"),
            (writes, "create etcdusers"),
            (writes, "patch etcdclusters --subresource=scale"),
            (false, "patch etcdclusters --subresource=status"),
            (false, "patch etcdmembers"),
        ] {
            let arguments: Vec<&str> = request.split(' ').chain(["--namespace=prod"]).collect();
            assert_eq!(env.can_i(&account, &arguments).await, can_i, "{role}: {request}");
        }
        env.kubectl(&["get", "all", "--namespace=prod", &format!("--as=system:serviceaccount:{account}")]).await;
    }
}

async fn check_uninstall_keeps_only_pvcs_and_crds(env: &HelmEnv) {
    env.helm(&["uninstall", "sample", "--namespace=prod", "--wait"]).await;
    env.until_none("prod", "pods", "/api/v1").await;
    env.until_none("prod", "etcdmembers", "/apis/quorate.io/v1alpha1").await;
    env.until_none("prod", "services", "/api/v1").await;
    env.until_none("prod", "secrets", "/api/v1").await;
    env.until_none("prod", "poddisruptionbudgets", "/apis/policy/v1").await;
    // PVCs are retained by default; see `storage.reclaim.onDelete`.
    assert_eq!(env.remaining("prod", "persistentvolumeclaims").await.lines().count(), 1);
    env.helm(&["uninstall", "quorate-operator", "--namespace=quorate-system", "--wait"]).await;
    env.until_none("quorate-system", "pods", "/api/v1").await;
    assert_eq!(
        env.remaining("quorate-system", "deployments,pods,services,serviceaccounts").await.trim(),
        "serviceaccount/default"
    );
    let left = env.kubectl(&["get", "clusterroles,clusterrolebindings", "--output=name"]).await;
    assert!(!left.contains("quorate"), "{left}");
    let kept = env.kubectl(&["get", "crds", "--output=name"]).await;
    assert!(kept.contains("etcdclusters.quorate.io") && kept.contains("etcdmembers.quorate.io"), "{kept}");
}

/// Checks that an operator limited to one namespace, and so without RBAC permissions for PVs, can take over from a
/// cluster-wide operator. It must keep reconciling even if the old operator left an annotation that it had retained a
/// member's PV.
async fn check_retained_pv_needs_no_rbac(env: &HelmEnv, team: &str) {
    let namespace = format!("--namespace={team}");
    let member = env.kubectl(&["get", "etcdmembers", "--output=name", &namespace]).await;
    env.kubectl(&["annotate", member.trim(), "quorate.io/kept-volume=disk", &namespace]).await;
    let patch = r#"--patch={"spec": {"storage": {"reclaim": {"onReplace": "Delete"}}}}"#;
    env.kubectl(&["patch", "etcdcluster/small", "--type=merge", patch, &namespace]).await;
    let of_cluster = async |path: &str| {
        env.kubectl(&["get", "etcdcluster/small", &format!("--output=jsonpath={path}"), &namespace]).await
    };
    let seen = format!("--for=jsonpath={{.status.observedGeneration}}={}", of_cluster("{.metadata.generation}").await);
    env.kubectl(&["wait", &seen, "etcdcluster/small", "--timeout=60s", &namespace]).await;
    assert_eq!(of_cluster("{.status.phase}").await, "Running");
}

/// Runs the documented manual recovery of a deleted PVC. The operator may not modify PVs, and the cluster has no other
/// member.
async fn check_deleted_pvc_runbook(env: &HelmEnv, team: &str) {
    assert_eq!(env.etcdctl("small", team, &["put", "greeting", "hello"]).await, "OK\n");
    let namespace = format!("--namespace={team}");
    let member = env.kubectl(&["get", "etcdmembers", "--output=jsonpath={.items[0].metadata.name}", &namespace]).await;
    let nodes = |selector: &str| format!(r#"--patch={{"spec": {{"podTemplate": {{"nodeSelector": {selector}}}}}}}"#);
    let patch = async |patch: &str| {
        env.kubectl(&["patch", "etcdcluster/small", "--type=merge", patch, &namespace]).await;
    };
    patch(&nodes(r#"{"kubernetes.io/hostname": "nowhere"}"#)).await;
    let path = format!("/api/v1/namespaces/{team}/pods/{member}");
    let waits = |pod: &Value| pod["status"]["phase"] == "Pending" && pod["spec"]["nodeName"].is_null();
    env.kubernetes.api().until("a pod without a node", CONVERGE_TIMEOUT, &path, waits).await.unwrap();

    env.kubectl(&["delete", "persistentvolumeclaim", &format!("data-{member}"), "--wait=false", &namespace]).await;
    patch(&nodes("null")).await;
    let links_runbook = |cluster: &Value| {
        cluster["status"]["message"]
            .as_str()
            .is_some_and(|message| message.contains("failure-modes.md#a-claim-was-deleted"))
    };
    let cluster = format!("/apis/quorate.io/v1alpha1/namespaces/{team}/etcdclusters/small");
    env.kubernetes.api().until("a message about the PVC", CONVERGE_TIMEOUT, &cluster, links_runbook).await.unwrap();

    let page = std::fs::read_to_string(binaries::repository().join("docs/operator/failure-modes.md")).unwrap();
    let (_, section) = page.split_once("### A claim was deleted").unwrap();
    let script = quickstart::blocks(section)[0]
        .replace("cluster=sample member=sample-x2k9f", &format!("cluster=small member={member}"));
    let script = format!("kubectl() {{ command kubectl {namespace} \"$@\"; }}\n{script}");
    let mut shell = quickstart::shell(&env.kubernetes);
    shell.args(["-euc", &script]);
    let output = tokio::task::spawn_blocking(move || shell.output().unwrap()).await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let runs = |cluster: &Value| cluster["status"]["phase"] == "Running";
    env.kubernetes.api().until("the member again", CONVERGE_TIMEOUT, &cluster, runs).await.unwrap();
    assert_eq!(env.etcdctl("small", team, &["get", "greeting"]).await, "greeting\nhello\n");
}

fn crd_files() -> Vec<String> {
    let files = std::fs::read_dir(binaries::repository().join("crds")).unwrap();
    files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn chart_crds_match_generated_crds() {
    let rendered = template("quorate-operator", &[]).unwrap();
    assert_eq!(rendered.matches("\nkind: CustomResourceDefinition\n").count(), crd_files().len());

    // In a checkout without symbolic links, the link is a file.
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("chart");
    assert!(Command::new("cp").args(["-RL", &chart("quorate-operator")]).arg(&copy).status().unwrap().success());
    std::fs::remove_dir_all(copy.join("files/crds")).unwrap();
    std::fs::write(copy.join("files/crds"), "../../../crds").unwrap();
    let values = "--set=registry.mirror=r.test";
    let refusal = helm(&["template", "release", copy.to_str().unwrap(), "--kube-version=1.36", values]);
    assert_contains(&refusal.unwrap_err(), &["symbolic link"]);
}
