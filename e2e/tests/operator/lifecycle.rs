//! Runs a cluster through scaling, rolling updates, CA rotation and node failures while clients write to it and the
//! operator is killed repeatedly. No acknowledged write may be lost, and the clients' history must be linearizable.

use std::time::{Duration, Instant};

use hyper::Method;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Datastore, OperatorEnv};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::support::etcdctl::etcdctl;
use crate::support::writer::Writer;

const PODS: &str = "/api/v1/namespaces/default/pods";
const PVCS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
/// A cluster that quickly replaces members on a failed node. In these tests, a node becomes NotReady after about 16 s.
const MANIFEST: &str = "
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata: {name: sample}
spec:
  image: {pullPolicy: Never}
  storage: {size: 1Gi}
  repair: {memberUnreachableAfterSeconds: 15}
";

/// Kills the operator at a random time and starts it again.
async fn crash_operator(env: &mut OperatorEnv) {
    tokio::time::sleep(Duration::from_millis(rand::random_range(0..1500))).await;
    env.kill().await.unwrap();
    env.launch().unwrap();
}

/// API Priority and Fairness objects that reject all of the operator's requests with 429 Too Many Requests.
const THROTTLE: &str = r#"
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: throttled}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 0, lendablePercent: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: throttled}
spec:
  matchingPrecedence: 10
  priorityLevelConfiguration: {name: throttled}
  rules:
  - subjects: [{kind: Group, group: {name: "system:serviceaccounts:quorate-system"}}]
    resourceRules: [{verbs: ["*"], apiGroups: ["*"], resources: ["*"], namespaces: ["*"], clusterScope: true}]
"#;

/// Throttles the operator until some of its requests have been refused.
async fn throttle(env: &OperatorEnv) {
    env.kubernetes.apply(THROTTLE).await.unwrap();
    wait::slowly_until("requests that are refused", CONVERGE_TIMEOUT, async || {
        let metrics = env.kubernetes.kubectl(&["get", "--raw", "/metrics"]).await?.success()?;
        let refused = metrics.lines().filter(|line| {
            line.starts_with("apiserver_flowcontrol_rejected_requests_total{")
                && line.contains("flow_schema=\"throttled\"")
        });
        let refused: f64 = refused.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
        Ok(if refused >= 5.0 { Check::Ready(()) } else { Check::Pending(format!("{refused} refused")) })
    })
    .await
    .unwrap();
    let both = ["delete", "flowschema/throttled", "prioritylevelconfiguration/throttled"];
    env.kubernetes.kubectl(&both).await.unwrap().success().unwrap();
}

fn names(cluster: &Value) -> Vec<String> {
    let members = cluster["status"]["members"].as_array().unwrap();
    members.iter().map(|member| member["name"].as_str().unwrap().to_owned()).collect()
}

fn role(cluster: &Value, role: &str) -> (String, String) {
    let members = cluster["status"]["members"].as_array().unwrap();
    let member = members.iter().find(|member| member["role"] == role).unwrap();
    (member["name"].as_str().unwrap().to_owned(), member["node"].as_str().unwrap().to_owned())
}

/// Waits until the successor of a member waits for a node of its own.
async fn wait_for_pending_successor(env: &mut OperatorEnv, replaced: &str) {
    env.wait_deleted(&format!("/apis/quorate.io/v1alpha1/namespaces/default/etcdmembers/{replaced}")).await.unwrap();
    let waits = |status: &Value| status["message"].as_str().is_some_and(|message| message.contains("add a node"));
    env.until("sample", "a member that waits for a node", waits).await.unwrap();
}

/// Prints the duration of each part of a long test.
struct Stopwatch(Instant);

impl Stopwatch {
    fn lap(&mut self, what: &str) {
        println!("{what}: {:.1} s", self.0.elapsed().as_secs_f64());
        self.0 = Instant::now();
    }
}

/// Kills a pod, deletes a PVC, and drains a node. The cluster must return to three members after each.
async fn inject_member_faults(env: &mut OperatorEnv, stopwatch: &mut Stopwatch, cluster: Value) -> Value {
    let (leader, _) = role(&cluster, "Leader");
    let pod = format!("{PODS}/{leader}");
    let before = env.kubernetes.api().expect(Method::GET, &pod, None).await.unwrap()["metadata"]["uid"].clone();
    let killed = ["delete", "pod", &leader, "--grace-period=0", "--force"];
    env.kubernetes.kubectl(&killed).await.unwrap().success().unwrap();
    let serves_again = |pod: &Value| pod["metadata"]["uid"] != before && is_true(pod, "Ready");
    env.kubernetes.api().until("another pod", CONVERGE_TIMEOUT, &pod, serves_again).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    assert!(names(&cluster).contains(&leader), "{leader} kept its volume");
    stopwatch.lap("a pod killed");

    let (lost, _) = role(&cluster, "Follower");
    env.kubernetes.api().expect(Method::DELETE, &format!("{PVCS}/data-{lost}"), None).await.unwrap();
    env.kubernetes.api().expect(Method::DELETE, &format!("{PODS}/{lost}"), None).await.unwrap();
    crash_operator(env).await;
    env.wait_deleted(&format!("/apis/quorate.io/v1alpha1/namespaces/default/etcdmembers/{lost}")).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    assert!(!names(&cluster).contains(&lost), "{lost} lost its volume");
    stopwatch.lap("a volume deleted");

    let (drained, node) = role(&cluster, "Follower");
    let drain = ["drain", &node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=100s"];
    env.kubernetes.kubectl(&drain).await.unwrap().success().unwrap();
    crash_operator(env).await;
    wait_for_pending_successor(env, &drained).await;
    env.kubernetes.kubectl(&["uncordon", &node]).await.unwrap().success().unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    stopwatch.lap("a node drained");
    cluster
}

/// Creates the cluster of docs/operator/sample.yaml, and writes a key to it.
async fn create_sample(env: &mut OperatorEnv) {
    let sample = binaries::repository().join("docs/operator/sample.yaml").display().to_string();
    env.kubernetes.kubectl(&["apply", "--filename", &sample]).await.unwrap().success().unwrap();
    let wait = ["wait", "--for=condition=Available", "etcdcluster/sample", "--timeout=150s"];
    env.kubernetes.kubectl(&wait).await.unwrap().success().unwrap();
    let quick = json!({"repair": {"memberUnreachableAfterSeconds": 15}, "tls": {"clientGraceSeconds": 6}});
    env.patch_spec("sample", quick).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(etcdctl(&env.kubernetes, "sample", "default", &["put", "greeting", "hello"]).await, "OK\n");
}

async fn scale(env: &mut OperatorEnv, replicas: usize) {
    let size = format!("--replicas={replicas}");
    env.kubernetes.kubectl(&["scale", "ec/sample", &size]).await.unwrap().success().unwrap();
    if replicas == 5 {
        throttle(env).await;
    }
    for _ in 0..3 {
        crash_operator(env).await;
    }
    env.wait_running("sample", replicas).await.unwrap();
}

async fn change_version(env: &mut OperatorEnv) -> Value {
    env.patch_spec("sample", json!({"version": "3.7.3", "etcd": {"snapshotCount": 5000}})).await.unwrap();
    for _ in 0..3 {
        crash_operator(env).await;
    }
    let rolled = env.wait_running("sample", 3).await.unwrap();
    for name in names(&rolled) {
        let pod = env.kubernetes.api().expect(Method::GET, &format!("{PODS}/{name}"), None).await.unwrap();
        let container = &pod["spec"]["containers"][0];
        assert!(container["args"].to_string().contains("--snapshot-count=5000"), "{pod:#}");
        assert!(container["image"].as_str().unwrap().ends_with(":v3.7.3"), "{pod:#}");
    }
    rolled
}

/// Rotates the CA of all certificates.
async fn rotate_ca(env: &mut OperatorEnv, cluster: &Value) -> Value {
    let cas = cluster["status"]["certificates"].clone();
    let annotate = ["annotate", "etcdcluster", "sample", "quorate.io/rotate-ca=1"];
    env.kubernetes.kubectl(&annotate).await.unwrap().success().unwrap();
    for _ in 0..2 {
        crash_operator(env).await;
    }
    let is_rotated = |status: &Value| {
        let (all, before) = (status["certificates"].as_array(), cas.as_array());
        let cas = |one: &Value| one["authorities"].clone();
        all.zip(before).is_some_and(|(all, before)| {
            all.iter().all(|one| {
                one["authorities"].as_array().is_some_and(|list| list.len() == 1)
                    && before.iter().all(|old| cas(old) != cas(one))
            })
        })
    };
    // Allow extra time, because CA rotation is slow with upstream etcd, which reads its trusted CAs only at startup.
    // The operator first waits for a member to reload them, and restarts it only if it doesn't.
    env.until_within("sample", "CA rotation", 3 * CONVERGE_TIMEOUT, is_rotated).await.unwrap();
    env.wait_running("sample", 3).await.unwrap()
}

/// Partitions or powers off a member's node. The member must be replaced.
async fn lose_node(env: &mut OperatorEnv, stopwatch: &mut Stopwatch, flavour: Flavour, cluster: &Value) {
    let (gone, node) = role(cluster, "Follower");
    let number = node.trim_start_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap();
    match flavour {
        Flavour::Quorate => env.kubernetes.disconnect(number).unwrap(),
        Flavour::Upstream => env.kubernetes_mut().unwrap().power_off(number).unwrap(),
    }
    crash_operator(env).await;
    wait_for_pending_successor(env, &gone).await;
    stopwatch.lap("a node cut off or lost");
    match flavour {
        // The member on the disconnected node has kept running. When the node returns, its pod must be deleted.
        Flavour::Quorate => {
            env.kubernetes.reconnect(number).unwrap();
            env.wait_deleted(&format!("{PODS}/{gone}")).await.unwrap();
        }
        Flavour::Upstream => {
            env.patch_spec("sample", json!({"podTemplate": {"antiAffinity": "Disabled"}})).await.unwrap();
        }
    }
    env.wait_running("sample", 3).await.unwrap();
    stopwatch.lap("three members again");
}

/// Runs scaling, a rolling update, CA rotation, and member and node failures, while the operator is killed repeatedly.
async fn run_lifecycle(flavour: Flavour, datastore: Datastore) {
    let mut stopwatch = Stopwatch(Instant::now());
    let mut env = OperatorEnv::install(3, flavour, datastore).await.unwrap();
    stopwatch.lap("Kubernetes and the operator");
    create_sample(&mut env).await;
    stopwatch.lap("three members");
    let writer = Writer::start(&env).await;

    let sizes: &[usize] = if flavour == Flavour::Quorate { &[5, 3, 1, 3] } else { &[5, 3] };
    for &replicas in sizes {
        scale(&mut env, replicas).await;
        stopwatch.lap(&format!("{replicas} members"));
    }
    let rolled = change_version(&mut env).await;
    stopwatch.lap("another version");
    let rotated = rotate_ca(&mut env, &rolled).await;
    stopwatch.lap("CA rotation");
    let cluster = match flavour {
        Flavour::Quorate => inject_member_faults(&mut env, &mut stopwatch, rotated).await,
        // The operator handles member faults the same way for both servers, so they are tested only with Quorate.
        Flavour::Upstream => rotated,
    };
    lose_node(&mut env, &mut stopwatch, flavour, &cluster).await;

    let result = writer.check_history(&env).await;
    assert!(result.writes > 1000 && result.reads > 1000, "{result:?}");
    assert_eq!(etcdctl(&env.kubernetes, "sample", "default", &["get", "greeting"]).await, "greeting\nhello\n");
}

#[tokio::test]
async fn lifecycle_faults_lose_no_acknowledged_write_with_quorate() {
    run_lifecycle(Flavour::Quorate, Datastore::Quorate).await;
}

#[tokio::test]
async fn lifecycle_faults_lose_no_acknowledged_write_with_upstream_etcd() {
    run_lifecycle(Flavour::Upstream, Datastore::Upstream).await;
}

pub async fn bad_image_halts_rollout_and_quorum_recovery_needs_consent(env: &mut OperatorEnv) {
    let mut stopwatch = Stopwatch(Instant::now());
    env.apply(MANIFEST).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    let before = names(&cluster);
    stopwatch.lap("three members");

    let image = cluster["status"]["image"].clone();
    env.patch_spec("sample", json!({"image": {"tag": "none-such"}})).await.unwrap();
    let stopped = |status: &Value| {
        status["message"].as_str().is_some_and(|message| message.contains("ErrImageNeverPull"))
            && status["ready"] == "2/3"
    };
    env.until("sample", "a halted rolling update", stopped).await.unwrap();
    env.patch_spec("sample", json!({"image": {"tag": null}})).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    assert_eq!((names(&cluster), &cluster["status"]["image"]), (before, &image));
    stopwatch.lap("a bad image reverted");

    let writer = Writer::start(env).await;
    let (survivor, _) = role(&cluster, "Follower");
    let lost: Vec<String> = names(&cluster).into_iter().filter(|name| *name != survivor).collect();
    for name in &lost {
        env.kubernetes
            .api()
            .expect(Method::DELETE, &env.path(&format!("persistentvolumeclaims/data-{name}")), None)
            .await
            .unwrap();
        env.kubernetes.api().expect(Method::DELETE, &env.path(&format!("pods/{name}")), None).await.unwrap();
    }
    let id = cluster["status"]["clusterId"].as_str().unwrap();
    let consent = format!("{id}-1");
    let needs_consent = |status: &Value| {
        assert!(!status["message"].to_string().contains("NetworkPolicies"), "{status:#}");
        status["phase"] == "Unavailable" && status["message"].as_str().is_some_and(|message| message.contains(&consent))
    };
    env.until("sample", "a lost quorum", needs_consent).await.unwrap();
    writer.stop().await;
    stopwatch.lap("a quorum lost");

    env.patch_spec("sample", json!({"recovery": {"consent": consent}})).await.unwrap();
    crash_operator(env).await;
    let is_recovered = |status: &Value| status["recovery"]["isDone"] == true;
    env.until("sample", "the recovery", is_recovered).await.unwrap();
    crash_operator(env).await;
    let cluster = env.wait_running("sample", 3).await.unwrap();
    assert!(names(&cluster).contains(&survivor) && !lost.iter().any(|name| names(&cluster).contains(name)));
    assert_eq!(cluster["status"]["clusterId"], id);
    stopwatch.lap("recovered");
}
