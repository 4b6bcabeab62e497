//! If Kubernetes rejects an object, the status must name the object and the field, and the operator must continue with
//! all others. No member may be removed in favour of a pod that Kubernetes would reject.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper::Method;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::kubernetes::api::{Api, object_path};
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Image, OperatorEnv};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::install::kstatus::KstatusChecker;
use crate::support::etcdctl::etcdctl_in;
use crate::support::namespace::condition_fields;

/// Replacing a pod takes at least the 3 s of its preStop hook, so each replacement is in many samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// Returns a cluster whose pods have a sidecar that exits immediately.
fn manifest() -> Value {
    let image = Image::server(Flavour::under_test()).name();
    json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": {"name": "sample"},
        "spec": {
            "image": {"pullPolicy": "Never"},
            "storage": {"size": "1Gi"},
            "podTemplate": {"containers": [{
                "name": "side", "image": image, "imagePullPolicy": "Never", "command": ["/usr/local/bin/etcdctl", "nonsense"],
            }]},
        },
    })
}

async fn pods(api: &Api, namespace: &str) -> Vec<Value> {
    let list = api.expect(Method::GET, &object_path(namespace, "pods"), None).await.unwrap();
    list["items"].as_array().unwrap().clone()
}

async fn uids(api: &Api, namespace: &str) -> BTreeSet<String> {
    pods(api, namespace).await.iter().map(|pod| pod["metadata"]["uid"].as_str().unwrap().to_owned()).collect()
}

fn container<'a>(pod: &'a Value, name: &str) -> &'a Value {
    let statuses = pod["status"]["containerStatuses"].as_array();
    statuses.into_iter().flatten().find(|status| status["name"] == name).unwrap_or(&Value::Null)
}

fn reports_rejection(status: &Value, words: &[&str]) -> bool {
    let (_, reason, message) = condition_fields(status, "Progressing");
    reason == "ObjectRefused" && words.iter().all(|word| message.contains(word))
}

/// Returns the smallest number of members whose server was running at any time during `change`.
async fn min_running_during(env: &mut OperatorEnv, change: impl AsyncFnOnce(&mut OperatorEnv)) -> usize {
    let least = Arc::new(AtomicUsize::new(usize::MAX));
    let (api, namespace, seen) = (env.kubernetes.api().clone(), env.namespace, least.clone());
    let samples = tokio::spawn(async move {
        loop {
            let runs = |pod: &&Value| {
                pod["metadata"]["deletionTimestamp"].is_null() && container(pod, "etcd")["state"]["running"].is_object()
            };
            seen.fetch_min(pods(&api, namespace).await.iter().filter(runs).count(), Ordering::Relaxed);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    });
    change(env).await;
    samples.abort();
    least.load(Ordering::Relaxed)
}

/// Checks that Kubernetes accepts every resource that the documentation shows.
async fn check_doc_examples(env: &OperatorEnv) {
    let mut count = 0;
    for page in std::fs::read_dir(binaries::repository().join("docs/operator")).unwrap() {
        let page = page.unwrap().path();
        let text = std::fs::read_to_string(&page).unwrap();
        // A code block can be indented because it is in a list.
        let lines = text.lines().map(|line| (line.trim_start(), line.len() - line.trim_start().len()));
        let mut block: Option<(usize, String)> = None;
        for (line, indent) in lines {
            match &mut block {
                None if line == "```yaml" => block = Some((indent, String::new())),
                None => {}
                Some((outer, example)) if line != "```" => {
                    *example += &" ".repeat(indent.saturating_sub(*outer));
                    *example += line;
                    *example += "\n";
                }
                Some((_, example)) => {
                    if example.contains("apiVersion:") {
                        let checks = ["create", "--dry-run=server", "--validate=strict", "--filename=-"];
                        let output = env.kubernetes.kubectl_with_input(&checks, example).await.unwrap();
                        assert_eq!(output.code, 0, "{}:\n{example}\n{output:?}", page.display());
                        count += 1;
                    }
                    block = None;
                }
            }
        }
    }
    assert!(count >= 10, "{count}");
    // OLM catalogues show these examples.
    let examples = binaries::repository().join("dev/packaging/olm/examples.yaml").display().to_string();
    let checks = ["create", "--dry-run=server", "--validate=strict", "--filename", &examples];
    env.kubernetes.kubectl(&checks).await.unwrap().success().unwrap();
}

pub async fn rejected_objects_are_reported_without_stopping_members(env: &mut OperatorEnv) {
    let kstatus = KstatusChecker::in_namespace(env);
    check_doc_examples(env).await;
    env.apply(&manifest().to_string()).await.unwrap();
    let all_vote = |status: &Value| status["ready"] == "3/3";
    env.until("sample", "three members", all_vote).await.unwrap();
    let (api, namespace) = (env.kubernetes.api().clone(), env.namespace);
    wait::slowly_until("three containers that crash", CONVERGE_TIMEOUT, async || {
        let waits = |pod: &&Value| container(pod, "side")["state"]["waiting"]["reason"] == "CrashLoopBackOff";
        let crash = pods(&api, namespace).await.iter().filter(waits).count();
        Ok(if crash == 3 { Check::Ready(()) } else { Check::Pending(format!("{crash} crash")) })
    })
    .await
    .unwrap();

    // The crashing sidecar makes all three pods unready, although their members are healthy. The operator must still
    // replace them one at a time.
    let least = min_running_during(env, async |env| {
        env.patch_spec("sample", json!({"podTemplate": {"containers": null}})).await.unwrap();
        env.wait_running("sample", 3).await.unwrap();
    })
    .await;
    assert_eq!(least, 2);
    assert_eq!(etcdctl_in(env, "sample", &["put", "k", "v"]).await, "OK\n");

    // Kubernetes rejects the changed Service. The operator must still replace deleted pods.
    let before = uids(&api, namespace).await;
    let bad = json!({"services": {"client": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["foo"]}}});
    env.patch_spec("sample", bad).await.unwrap();
    let is_reported = |status: &Value| status["phase"] == "Invalid" && reports_rejection(status, &["Service", "foo"]);
    env.until("sample", "a message about the Service", is_reported).await.unwrap();
    env.kubectl(&["delete", "pods", "--all", "--wait=false"]).await.unwrap().success().unwrap();
    wait::slowly_until("other pods", CONVERGE_TIMEOUT, async || {
        let pods = pods(&api, namespace).await;
        let is_new = |pod: &Value| {
            let uid = pod["metadata"]["uid"].as_str().unwrap();
            !before.contains(uid) && container(pod, "etcd")["ready"] == true
        };
        let ready = pods.iter().filter(|pod| is_new(pod)).count();
        Ok(if ready == 3 { Check::Ready(()) } else { Check::Pending(format!("{ready} of 3")) })
    })
    .await
    .unwrap();
    let still = |status: &Value| status["ready"] == "3/3" && is_reported(status);
    env.until("sample", "all members, and still a message about the Service", still).await.unwrap();
    env.patch_spec("sample", json!({"services": {"client": null}})).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();

    // Kubernetes would reject the new pods, so the operator must not delete the old ones.
    let before = uids(&api, namespace).await;
    let bad = json!({"resources": {"requests": {"cpu": "2"}, "limits": {"cpu": "1"}}});
    env.patch_spec("sample", bad).await.unwrap();
    let is_reported = |status: &Value| status["ready"] == "3/3" && reports_rejection(status, &["cpu limit"]);
    env.until("sample", "a message about the pod", is_reported).await.unwrap();
    env.patch_spec("sample", json!({"replicas": 5})).await.unwrap();
    let is_reported =
        |status: &Value| reports_rejection(status, &["cpu limit"]) && status["members"].as_array().unwrap().len() == 4;
    env.until("sample", "a member without a pod", is_reported).await.unwrap();
    assert_eq!(uids(&api, namespace).await, before);
    env.patch_spec("sample", json!({"replicas": 3, "resources": null})).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(uids(&api, namespace).await, before);

    // The API server itself rejects an invalid quantity.
    let bad = r#"--patch={"spec": {"resources": {"limits": {"memory": "1Gb"}}}}"#;
    let patched = env.kubectl(&["patch", "etcdcluster", "sample", "--type=merge", bad]).await.unwrap();
    assert!(patched.code != 0 && patched.stderr.contains("spec.resources.limits.memory"), "{patched:?}");

    // An upgrade must not skip a minor version, so the spec is invalid until the user changes it.
    env.patch_spec("sample", json!({"version": "3.9.0"})).await.unwrap();
    env.until("sample", "a message about the version", |status| status["phase"] == "Invalid").await.unwrap();
    kstatus.check(&[("EtcdCluster", "Invalid")]).await;
}
