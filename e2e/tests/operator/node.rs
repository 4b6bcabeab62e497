//! Checks that the test Kubernetes cluster has everything that an operator needs, with upstream's etcd and with ours as
//! its storage.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::Method;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Datastore, Image, Kubernetes, stateful_set};
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

/// Timeout for a pod to start or terminate on a busy machine.
const POD_TIMEOUT: Duration = Duration::from_secs(90);

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Returns a pod on the given node, which serves its own name at port 8080, and a Service for it.
fn greeter(name: &str, node: &str) -> String {
    let image = Image::Debug.name();
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: {name}}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers:
  - name: greeter
    image: {image}
    imagePullPolicy: Never
    command: [sh, -c, "echo this is {name} | tee /tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
    readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  selector: {{app: {name}}}
  ports: [{{port: 80, targetPort: 8080}}]
"#
    )
}

/// Returns the manifest of a member's pod and PVC. The pod meets the `restricted` Pod Security Standard.
fn member() -> String {
    let image = Image::server(Flavour::under_test()).name();
    // Upstream's image runs as root by default.
    let user = if Flavour::under_test() == Flavour::Upstream { "runAsUser: 65532, " } else { "" };
    format!(
        r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: member}}
spec:
  securityContext: {{{user}runAsNonRoot: true, fsGroup: 65532, seccompProfile: {{type: RuntimeDefault}}}}
  containers:
  - name: etcd
    image: {image}
    imagePullPolicy: Never
    command: [etcd, --listen-client-urls=http://0.0.0.0:2379, --advertise-client-urls=http://member:2379]
    securityContext: {{readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {{drop: [ALL]}}}}
    readinessProbe: {{httpGet: {{path: /readyz, port: 2379}}, periodSeconds: 1}}
    volumeMounts: [{{name: data, mountPath: /var/lib/etcd}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
"#
    )
}

async fn wait_ready(kubernetes: &Kubernetes, pod: &str) -> Value {
    let what = format!("readiness of the pod {pod}");
    kubernetes.api().until(&what, POD_TIMEOUT, &format!("{PODS}/{pod}"), |pod| is_true(pod, "Ready")).await.unwrap()
}

async fn exec(kubernetes: &Kubernetes, pod: &str, command: &[&str]) -> String {
    let arguments = [&["exec", pod, "--"], command].concat();
    kubernetes.kubectl(&arguments).await.unwrap().success().unwrap()
}

/// Repeats a request until there is a response. A Service or its name may become available shortly after its pod.
async fn greeting(kubernetes: &Kubernetes, from: &str, address: &str) -> String {
    let url = format!("http://{address}/index.html");
    let arguments = ["exec", from, "--", "timeout", "3", "wget", "-qO-", &url];
    wait::slowly_until(&format!("a response from {url}"), POD_TIMEOUT, async || {
        let output = kubernetes.kubectl(&arguments).await?;
        Ok(if output.code == 0 { Check::Ready(output.stdout) } else { Check::Pending(output.stderr) })
    })
    .await
    .unwrap()
}

async fn pods_reach_each_other(kubernetes: &Kubernetes) {
    for (name, node) in [("one", "node-1"), ("two", "node-2")] {
        kubernetes.apply(&greeter(name, node)).await.unwrap();
    }
    let one = wait_ready(kubernetes, "one").await;
    let two = wait_ready(kubernetes, "two").await;
    let address = |pod: &Value| format!("{}:8080", pod["status"]["podIP"].as_str().unwrap());
    assert_eq!(greeting(kubernetes, "one", &address(&two)).await, "this is two\n");
    assert_eq!(greeting(kubernetes, "two", &address(&one)).await, "this is one\n");
    // Uses the full name of the other pod's Service, and then the short name of the pod's own Service.
    assert_eq!(greeting(kubernetes, "one", "two.default.svc.cluster.local").await, "this is two\n");
    assert_eq!(greeting(kubernetes, "one", "one.default").await, "this is one\n");
    let log = wait::slowly_until("the line of a log", POD_TIMEOUT, async || {
        let line = kubernetes.kubectl(&["logs", "two"]).await?.success()?;
        Ok(if line.is_empty() { Check::Pending(line) } else { Check::Ready(line) })
    });
    assert_eq!(log.await.unwrap(), "this is two\n");

    // Processes in the control plane's network can reach pods by the same names.
    let url = "http://two.default.svc.cluster.local/index.html";
    let response = wait::slowly_until("a response in the control plane's network", POD_TIMEOUT, async || {
        let mut command = kubernetes.command("curl".as_ref());
        command.args(["--silent", "--show-error", "--fail", "--max-time", "10", url]);
        let output = tokio::process::Command::from(command).output().await.unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(if output.status.success() {
            Check::Ready(text(&output.stdout))
        } else {
            Check::Pending(text(&output.stderr))
        })
    });
    assert_eq!(response.await.unwrap(), "this is two\n");
    let releases = kubernetes.helm(&["list", "--output=json"]).await.unwrap().success().unwrap();
    assert_eq!(releases.trim(), "[]");
}

async fn check_pvc_lifecycle(kubernetes: &Kubernetes) {
    kubernetes.apply(&member()).await.unwrap();
    wait_ready(kubernetes, "member").await;
    assert_eq!(exec(kubernetes, "member", &["etcdctl", "put", "key", "value"]).await, "OK\n");

    // Expand the PVC while a pod uses it.
    let pvc = "/api/v1/namespaces/default/persistentvolumeclaims/data";
    let more = serde_json::json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}});
    kubernetes.api().expect(Method::PATCH, pvc, Some(&more)).await.unwrap();
    let has_grown = |pvc: &Value| pvc["status"]["capacity"]["storage"] == "2Gi";
    kubernetes.api().until("PVC expansion", POD_TIMEOUT, pvc, has_grown).await.unwrap();

    kubernetes.kubectl(&["delete", "pod", "member"]).await.unwrap().success().unwrap();
    kubernetes.apply(&member().replace("1Gi", "2Gi")).await.unwrap();
    wait_ready(kubernetes, "member").await;
    assert_eq!(exec(kubernetes, "member", &["etcdctl", "get", "key"]).await, "key\nvalue\n");

    // The PV is deleted with its PVC.
    kubernetes.kubectl(&["delete", "pod/member", "pvc/data"]).await.unwrap().success().unwrap();
    let volumes = "/api/v1/persistentvolumes";
    let is_empty = |volumes: &Value| volumes["items"].as_array().is_some_and(Vec::is_empty);
    kubernetes.api().until("PV deletion", POD_TIMEOUT, volumes, is_empty).await.unwrap();
}

async fn members_find_each_other(kubernetes: &Kubernetes) {
    kubernetes.apply(&stateful_set::manifest("trio", Flavour::under_test(), 3, None)).await.unwrap();
    let mut nodes = BTreeSet::new();
    for at in 0..3 {
        let pod = wait_ready(kubernetes, &format!("trio-{at}")).await;
        nodes.insert(pod["spec"]["nodeName"].as_str().unwrap().to_owned());
    }
    assert_eq!(nodes.len(), 2, "all members are on one node");
    let health = exec(kubernetes, "trio-0", &["etcdctl", "endpoint", "health", "--cluster"]).await;
    assert_eq!(health.matches("is healthy").count(), 3, "{health}");
    let all = ["delete", "statefulset/trio", "service/trio", "pvc/data-trio-0", "pvc/data-trio-1", "pvc/data-trio-2"];
    kubernetes.kubectl(&all).await.unwrap().success().unwrap();
}

async fn check_node_recovery(kubernetes: &mut Kubernetes) {
    kubernetes.disconnect(2).unwrap();
    kubernetes.unready(2).await.unwrap();
    kubernetes.reconnect(2).unwrap();
    kubernetes.ready(2).await.unwrap();

    kubernetes.power_off(2).unwrap();
    kubernetes.unready(2).await.unwrap();
    kubernetes.restart(2).await.unwrap();
    kubernetes.ready(2).await.unwrap();
    kubernetes.apply(&greeter("three", "node-2")).await.unwrap();
    wait_ready(kubernetes, "three").await;
    assert_eq!(greeting(kubernetes, "one", "three").await, "this is three\n");
}

/// Returns the processes and cgroups whose command line, mounts or name mention a directory.
fn references(dir: &str) -> Vec<String> {
    let mut references = Vec::new();
    for process in std::fs::read_dir("/proc").unwrap().flatten() {
        for file in ["cmdline", "mountinfo"] {
            let text = std::fs::read(process.path().join(file)).unwrap_or_default();
            if String::from_utf8_lossy(&text).contains(dir) {
                references.push(process.path().join(file).display().to_string());
            }
        }
    }
    for controller in std::fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten() {
        let groups = std::fs::read_dir(controller.path()).into_iter().flatten().flatten();
        let names = groups.map(|group| group.path().display().to_string());
        references.extend(names.filter(|name| name.contains(dir)));
    }
    references
}

async fn check(mut kubernetes: Kubernetes) {
    pods_reach_each_other(&kubernetes).await;
    check_pvc_lifecycle(&kubernetes).await;
    members_find_each_other(&kubernetes).await;
    check_node_recovery(&mut kubernetes).await;
    kubernetes.check_running().unwrap();

    let dir = kubernetes.dir().file_name().unwrap().to_string_lossy().into_owned();
    assert!(!references(&dir).is_empty());
    drop(kubernetes);
    assert_eq!(references(&dir), [""; 0], "leaked processes or cgroups");
}

async fn start(datastore: Datastore) -> Kubernetes {
    let server = Image::server(Flavour::under_test());
    let builder = Kubernetes::builder().nodes(2).datastore(datastore).image(server).image(Image::Debug);
    builder.start().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_harness_supports_pods_dns_pvcs_and_node_failures() {
    check(start(Datastore::Upstream).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_on_quorate_works_with_one_member_down() {
    let mut kubernetes = start(Datastore::Quorate).await;
    kubernetes.kill_member(0).unwrap();
    check(kubernetes).await;
}
