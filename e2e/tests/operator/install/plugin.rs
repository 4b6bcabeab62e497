//! Runs the commands of `kubectl quorate` on a running cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::Method;
use quorate_e2e::binaries;
use quorate_e2e::client::ctl::Output;
use quorate_e2e::kubernetes::OperatorEnv;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use crate::install::kstatus::KstatusChecker;

const CONSOLE_TIMEOUT: Duration = Duration::from_secs(30);
const PODS: &str = "/api/v1/namespaces/default/pods";
const MANIFEST: &str = "
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata: {name: sample}
spec:
  image: {pullPolicy: Never}
  storage: {size: 1Gi, reclaim: {onScaleDown: Retain}}
";
/// A service account that may only read clusters.
const READER: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: reader, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader, namespace: default}
rules: [{apiGroups: [quorate.io], resources: [etcdclusters], verbs: [get, list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: reader, namespace: default}]
";

struct PluginEnv {
    operator: OperatorEnv,
}

impl PluginEnv {
    async fn plugin(&self, arguments: &[&str]) -> Output {
        let kubernetes = &self.operator.kubernetes;
        kubernetes.plugin(&kubernetes.kubeconfig()).unwrap().run(arguments).await.unwrap()
    }

    async fn succeeds(&self, arguments: &[&str]) -> String {
        let Output { stdout, stderr, code } = self.plugin(arguments).await;
        assert_eq!(code, 0, "{arguments:?}: {stdout}{stderr}");
        stdout
    }

    async fn fails(&self, arguments: &[&str], words: &str) {
        let Output { stdout, stderr, code } = self.plugin(arguments).await;
        assert!(code == 1 && stderr.contains(words), "{arguments:?}: {code} {stdout}{stderr}");
    }

    async fn report(&self) -> Value {
        serde_json::from_str(&self.succeeds(&["status", "sample", "--output", "json"]).await).unwrap()
    }

    async fn spec(&self) -> Value {
        self.operator.cluster("sample").await.unwrap()["spec"].take()
    }

    async fn pods(&self) -> Vec<(String, String)> {
        let pods = self.operator.kubernetes.api().expect(Method::GET, PODS, None).await.unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let pods = pods["items"].as_array().unwrap().iter().map(|pod| &pod["metadata"]);
        pods.map(|metadata| (text(&metadata["name"]), text(&metadata["uid"]))).collect()
    }

    /// Returns whether the member itself reports that it is the leader.
    async fn is_leader(&self, member: &str) -> bool {
        let path = format!("{PODS}/{member}:2381/proxy/metrics");
        let metrics = self.operator.kubernetes.api().expect(Method::GET, &path, None).await.unwrap();
        metrics.as_str().unwrap().lines().any(|line| line == "etcd_server_is_leader 1")
    }

    /// Creates the account `reader` and returns a kubeconfig for it.
    async fn reader(&self) -> PathBuf {
        let kubernetes = &self.operator.kubernetes;
        kubernetes.apply(READER).await.unwrap();
        let token = kubernetes.kubectl(&["create", "token", "reader"]).await.unwrap().success().unwrap();
        let theirs = std::fs::read_to_string(kubernetes.kubeconfig()).unwrap();
        let (before, after) = theirs.split_once("token: '").unwrap();
        let (_, after) = after.split_once('\'').unwrap();
        let file = kubernetes.dir().join("reader.kubeconfig");
        std::fs::write(&file, format!("{before}token: '{}'{after}", token.trim())).unwrap();
        file
    }
}

fn members(report: &Value) -> Vec<&Value> {
    report["members"].as_array().unwrap().iter().collect()
}

fn name(member: &Value) -> &str {
    member["name"].as_str().unwrap()
}

#[tokio::test]
async fn kubectl_plugin_inspects_and_manages_cluster() {
    let mut env = PluginEnv { operator: OperatorEnv::start(2).await.unwrap() };
    let kstatus = KstatusChecker::start(&env.operator.kubernetes);
    env.operator.kubernetes.apply(MANIFEST).await.unwrap();
    env.operator.wait_running("sample", 3).await.unwrap();

    check_status(&env).await;
    check_console(&env).await;
    check_error_messages(&env).await;
    check_leadership_transfer(&env).await;
    check_pause_and_restart(&mut env).await;
    check_logs(&mut env).await;
    check_hibernation(&mut env).await;
    check_other_commands(&env).await;

    // The status must list retained PVCs that no member uses.
    env.operator.patch_spec("sample", serde_json::json!({"replicas": 1})).await.unwrap();
    env.operator.wait_running("sample", 1).await.unwrap();
    let report = env.report().await;
    assert_eq!(report["unusedVolumes"].as_array().unwrap().len(), 2, "{report:#}");
    assert!(env.succeeds(&["status", "sample"]).await.contains("Unused volumes"));

    env.succeeds(&["certs", "rotate", "sample"]).await;
    let cluster = env.operator.cluster("sample").await.unwrap();
    assert!(cluster["metadata"]["annotations"]["quorate.io/rotate-ca"].is_string(), "{cluster:#}");
    let phases = ["Forming", "Changing", "Running", "Paused", "Hibernated"].map(|phase| ("EtcdCluster", phase));
    kstatus.check(&phases).await;
}

async fn check_status(env: &PluginEnv) {
    let report = env.report().await;
    assert_eq!((&report["phase"], &report["step"]), (&Value::from("Running"), &Value::Null), "{report:#}");
    let text = env.succeeds(&["status", "sample"]).await;
    println!("{text}");
    assert!(text.starts_with("default/sample: Running\n"), "{text}");
    let members = members(&report);
    assert_eq!(members.len(), 3);
    for member in members {
        assert!(text.contains(name(member)), "{text}");
        assert_eq!(member["restarts"], 0, "{member:#}");
        assert_eq!(member["volume"]["size"], "1Gi", "{member:#}");
        // The plugin gets these values from the member, through the API server.
        assert!(member["databaseBytes"].as_u64().is_some_and(|bytes| bytes > 0), "{member:#}");
        assert!(member["lag"].as_u64().is_some_and(|lag| lag < 100), "{member:#}");
    }
    let certificates = report["certificates"].as_array().unwrap().iter().map(|one| one["secret"].as_str().unwrap());
    assert_eq!(
        certificates.collect::<Vec<_>>(),
        ["sample-ca", "sample-ca-peer", "sample-client-tls", "sample-peer-tls", "sample-server-tls"]
    );
    assert_eq!(report["notes"], serde_json::json!([]));
    assert!(!report["events"].as_array().unwrap().is_empty());
}

/// The console listens in the control plane's network namespace, so curl runs there too.
async fn check_console(env: &PluginEnv) {
    let kubernetes = &env.operator.kubernetes;
    let mut command = kubernetes.command(&binaries::plugin().unwrap());
    command.args(["console", "sample", "--no-browser"]);
    let mut console = Process::start("console", command, &kubernetes.dir().join("logs/console.log")).unwrap();
    console.wait_for_log("Ctrl-C stops it.").await.unwrap();
    let log = console.log();
    let address = log.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let (host, _) = address.split_once("/?").unwrap();
    let cookies = kubernetes.dir().join("cookies");
    let load = |url: &str| {
        let mut curl = kubernetes.command(Path::new("curl"));
        let curl = curl.args(["--silent", "--cookie-jar"]).arg(&cookies).arg("--cookie").arg(&cookies).arg(url);
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    let entered = load(address);
    let base_path = entered.split("url=").nth(1).unwrap().split('"').next().unwrap();
    wait::slowly_until("a console with all members", CONSOLE_TIMEOUT, async || {
        let page = load(&format!("{host}{base_path}overview"));
        let is_complete = page.contains("default/sample") && page.contains("3 of 3 members reachable");
        Ok(if is_complete { Check::Ready(()) } else { Check::Pending(page) })
    })
    .await
    .unwrap();
    console.kill().unwrap();
}

async fn check_error_messages(env: &PluginEnv) {
    env.fails(&["status", "smaple"], "there are: sample").await;
    env.fails(&["status", "sample", "-n", "kube-system"], "there is one in default").await;
    env.fails(&["status", "sample", "--context", "elsewhere"], "kubectl config get-contexts").await;
    let kubernetes = &env.operator.kubernetes;
    let reader = kubernetes.plugin(&env.reader().await).unwrap();
    let Output { stdout, stderr, code } = reader.run(&["status", "sample"]).await.unwrap();
    assert_eq!(code, 0, "{stderr}");
    for note in ["you may not list secrets in namespace default", "you may not list pods in namespace default"] {
        assert!(stdout.contains(note), "{stdout}");
    }
    let Output { stderr, code, .. } = reader.run(&["pause", "sample"]).await.unwrap();
    let words = "you may not patch etcdclusters.quorate.io in namespace default";
    assert!(code == 1 && stderr.contains(words), "{stderr}");
    assert_eq!(env.spec().await["paused"], false);
}

async fn check_leadership_transfer(env: &PluginEnv) {
    let report = env.report().await;
    let follower = members(&report).into_iter().find(|member| member["role"] == "Follower").unwrap();
    let follower = name(follower);
    assert!(!env.is_leader(follower).await);
    let output = env.succeeds(&["promote-leader", "sample", follower]).await;
    assert!(output.contains(&format!("{follower} leads; it was ")), "{output}");
    assert!(env.is_leader(follower).await);
    let output = env.succeeds(&["promote-leader", "sample", follower]).await;
    assert_eq!(output, format!("{follower} leads already\n"));
    env.fails(&["promote-leader", "sample", "nobody"], &format!("there are: {}", name(members(&report)[0]))).await;
}

async fn check_pause_and_restart(env: &mut PluginEnv) {
    env.succeeds(&["pause", "sample"]).await;
    env.operator.until("sample", "a pause", |status| status["phase"] == "Paused").await.unwrap();
    env.fails(&["restart", "sample"], "sample is paused").await;
    env.succeeds(&["unpause", "sample"]).await;
    env.operator.wait_running("sample", 3).await.unwrap();

    let before = env.pods().await;
    let output = env.succeeds(&["restart", "sample", "--wait", "--timeout", "110s"]).await;
    assert!(output.contains("all members of sample have restarted in "), "{output}");
    let after = env.pods().await;
    let names = |pods: &[(String, String)]| pods.iter().map(|pod| pod.0.clone()).collect::<Vec<_>>();
    assert_eq!(names(&before), names(&after), "members keep their names");
    assert!(before.iter().zip(&after).all(|(before, after)| before.1 != after.1), "{before:?} {after:?}");
    env.operator.wait_running("sample", 3).await.unwrap();
}

async fn check_logs(env: &mut PluginEnv) {
    let pods = env.pods().await;
    let lines = env.succeeds(&["logs", "sample", "--tail", "2"]).await;
    assert_eq!(lines.lines().count(), 6, "{lines}");
    for (pod, _) in &pods {
        assert_eq!(lines.lines().filter(|line| line.starts_with(&format!("{pod}  "))).count(), 2, "{lines}");
    }
    let first = pods[0].0.clone();
    let only = env.succeeds(&["logs", "sample", "--member", &first]).await;
    assert!(only.lines().count() > 2 && only.lines().all(|line| line.starts_with(&first)), "{only}");
    env.fails(&["logs", "sample", "--member", "nobody"], "sample has no pod nobody").await;

    // `logs --follow` must continue when a member's pod is replaced.
    let kubernetes = &env.operator.kubernetes;
    let mut command = kubernetes.command(&binaries::plugin().unwrap());
    command.args(["logs", "sample", "--follow", "--tail", "0"]);
    let mut follow = Process::start("logs", command, &kubernetes.dir().join("logs/follow.log")).unwrap();
    kubernetes.kubectl(&["delete", "pod", &first]).await.unwrap().success().unwrap();
    env.operator.wait_running("sample", 3).await.unwrap();
    follow.wait_for_log(&format!("{first}  ")).await.unwrap();
    follow.wait_for_log("restarting local member").await.unwrap();
    follow.kill().unwrap();
}

async fn check_hibernation(env: &mut PluginEnv) {
    env.fails(&["hibernate", "sample"], "--yes").await;
    assert_eq!(env.spec().await["replicas"], 3);
    env.succeeds(&["hibernate", "sample", "--yes", "--wait"]).await;
    assert_eq!(env.pods().await, []);
    env.fails(&["restart", "sample"], "sample is hibernated").await;
    env.succeeds(&["resume", "sample", "--wait"]).await;
    assert_eq!(env.pods().await.len(), 3);
    env.operator.wait_running("sample", 3).await.unwrap();
    env.fails(&["resume", "sample"], "sample is not hibernated: its spec.replicas is 3").await;
    // `resume` must also restore the replica count after a plain scale to 0.
    env.operator.patch_spec("sample", serde_json::json!({"replicas": 0})).await.unwrap();
    env.operator.until("sample", "a hibernation", |status| status["phase"] == "Hibernated").await.unwrap();
    env.succeeds(&["resume", "sample"]).await;
    env.operator.wait_running("sample", 3).await.unwrap();
    let cluster = env.operator.cluster("sample").await.unwrap();
    assert!(cluster["metadata"]["annotations"]["quorate.io/replicas-before-hibernation"].is_null(), "{cluster:#}");
}

async fn check_other_commands(env: &PluginEnv) {
    env.succeeds(&["ctl", "sample", "put", "greeting", "hello"]).await;
    assert_eq!(env.succeeds(&["ctl", "sample", "get", "greeting", "--print-value-only"]).await, "hello\n");
    env.fails(&["backup", "sample"], "sample has no EtcdBackupSchedule").await;
    assert_eq!(env.succeeds(&["approve", "sample"]).await, "no update of sample waits for an approval\n");
    let file = env.operator.kubernetes.dir().join("report.txt");
    env.succeeds(&["report", "sample", "--file", &file.display().to_string()]).await;
    let report = std::fs::read_to_string(file).unwrap();
    for part in ["Status", "Log of sample-", "EtcdCluster sample", "EtcdMember sample-", "Pod sample-"] {
        assert!(report.contains(&format!("===== {part}")), "{part}");
    }
    assert!(!report.contains("PRIVATE KEY"));
}
