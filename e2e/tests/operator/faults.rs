//! Tests quotas, full disks, API server outages and deleted objects. The status must report each fault, and the
//! operator must recover once it is fixed.

use std::time::Duration;

use futures::future::join_all;
use hyper::Method;
use quorate_e2e::binaries::repository;
use quorate_e2e::history::Dialer;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Image, OperatorEnv};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::THREE;
use crate::data::velero;
use crate::install::kstatus::KstatusChecker;
use crate::support::etcdctl::{self, etcdctl_in};
use crate::support::namespace::Namespace;

const QUOTA: &str = "
apiVersion: v1
kind: ResourceQuota
metadata: {name: few}
spec: {hard: {pods: 1}}
";
const QUOTAS: &str = "resourcequotas/few";
const CLUSTER: &str = "etcdclusters/sample";

fn mentions(status: &Value, words: &str) -> bool {
    let members = status["members"].as_array().into_iter().flatten().map(|member| &member["message"]);
    members.chain([&status["message"]]).any(|message| message.as_str().is_some_and(|text| text.contains(words)))
}

pub async fn status_reports_quota_and_scheduling_errors_until_fixed(env: &mut OperatorEnv) {
    let quota_is_known = |quota: &Value| quota["status"]["hard"]["pods"] == "1";
    env.apply(QUOTA).await.unwrap();
    env.kubernetes.api().until("the quota", CONVERGE_TIMEOUT, &env.path(QUOTAS), quota_is_known).await.unwrap();
    let manifest = THREE.replace("  storage:", "  etcd: {quotaBackendBytes: 16777216}\n  storage:");
    env.apply(&manifest).await.unwrap();
    env.until("sample", "a message about the quota", |status| mentions(status, "exceeded quota")).await.unwrap();
    env.kubernetes.api().expect(Method::DELETE, &env.path(QUOTAS), None).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();

    env.patch_spec("sample", json!({"podTemplate": {"nodeSelector": {"disk": "fast"}}})).await.unwrap();
    let stops = |status: &Value| mentions(status, "Unschedulable") && status["ready"] == "2/3";
    env.until("sample", "a message about the selector", stops).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["put", "k", "v"]).await, "OK\n");
    // The node is shared, so no other scenario may use this label.
    env.kubectl(&["label", "node", "node-1", "disk=fast"]).await.unwrap().success().unwrap();
    env.wait_running("sample", 3).await.unwrap();

    env.patch_spec("sample", json!({"podTemplate": {"priorityClassName": "none-such"}})).await.unwrap();
    env.until("sample", "a message about the class", |status| mentions(status, "none-such")).await.unwrap();
    env.patch_spec("sample", json!({"podTemplate": {"priorityClassName": null}})).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();

    // Exceeding the backend quota must not crash a member, and the fix that the status suggests must work.
    let dial = env.dial("sample").await.unwrap();
    let refusal = async move {
        for number in 0..64 {
            // A put may also fail because of an election.
            match put(&dial, number, 1 << 20).await {
                Err(refusal) if refusal.contains("database space exceeded") => return refusal,
                Err(error) => println!("k{number}: {error}"),
                Ok(()) => {}
            }
        }
        "none".to_owned()
    };
    let refusal = env.netns_runtime().unwrap().run(refusal).await.unwrap();
    assert!(refusal.contains("database space exceeded"), "{refusal}");
    env.until("sample", "a message about the database", |status| mentions(status, "raise spec.etcd.quotaBackendBytes"))
        .await
        .unwrap();
    env.patch_spec("sample", json!({"etcd": {"quotaBackendBytes": 1 << 28}})).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["put", "k", "v"]).await, "OK\n");
}

pub async fn single_member_that_rebuilds_its_store_is_reported(env: &mut OperatorEnv) {
    env.apply(&THREE.replace("  storage:", "  replicas: 1\n  storage:")).await.unwrap();
    let cluster = env.wait_running("sample", 1).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["put", "k", "v"]).await, "OK\n");
    let (namespace, name) = (Namespace::of(env), cluster["status"]["members"][0]["name"].as_str().unwrap());
    let pvc = namespace.get(&format!("persistentvolumeclaims/data-{name}")).await;
    let volume = env.kubernetes.node(1).volumes().join(pvc["spec"]["volumeName"].as_str().unwrap());
    // RocksDB reads this file only when it opens.
    std::fs::write(volume.join("data/member/store/CURRENT"), "corrupt").unwrap();
    namespace.delete(&format!("pods/{name}")).await;
    let is_reported = |status: &Value| status["lastCorruption"]["member"] == name && status["phase"] == "Running";
    env.until("sample", "the corruption", is_reported).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["get", "k"]).await, "k\nv\n");
}

/// With `QUORATE_E2E_REAL_QUOTA` set, the manifest keeps its quota of 2 GiB.
pub async fn sample_takes_ten_quotas_of_overwrites_without_a_failed_write(env: &mut OperatorEnv) {
    const WRITERS: usize = 8;
    const VALUE_BYTES: usize = 64 << 10;
    let sample = std::fs::read_to_string(repository().join("docs/operator/sample.yaml")).unwrap();
    let (manifest, quota_bytes) = match std::env::var_os("QUORATE_E2E_REAL_QUOTA") {
        Some(_) => (sample, 2 << 30),
        None => (sample.replace("  storage:", "  etcd: {quotaBackendBytes: 16777216}\n  storage:"), 16 << 20),
    };
    env.apply(&manifest).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    // Other scenarios share the CPUs.
    let dial = env.dial("sample").await.unwrap().with_timeout(CONVERGE_TIMEOUT);
    let write = |writer| {
        let dial = dial.clone();
        async move {
            let mut client = dial.connect(writer).await.unwrap();
            let value: Vec<u8> = rand::random_iter().take(VALUE_BYTES).collect();
            for _ in 0..10 * quota_bytes / VALUE_BYTES / WRITERS {
                client.put(format!("k{writer}"), value.clone(), None).await.unwrap();
            }
        }
    };
    env.netns_runtime().unwrap().run(join_all((0..WRITERS).map(write))).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    assert!(cluster["status"]["maintenance"].is_null(), "the members need no help: {cluster}");
}

/// Overwrites four values until old revisions exceed the backend quota. With large values, etcd's file would have so
/// many free pages that a defragmentation alone could end the alarm.
pub async fn operator_compacts_etcd_and_clears_its_nospace_alarm(env: &mut OperatorEnv) {
    let image = Image::UpstreamEtcd.aliases().remove(0);
    let (repository, tag) = image.rsplit_once(':').unwrap();
    let spec = json!({"replicas": 1, "image": {"repository": repository, "tag": tag, "pullPolicy": "Never"},
        "storage": {"size": "1Gi"}, "etcd": {"quotaBackendBytes": 16 << 20}});
    Namespace::of(env).add("EtcdCluster", "sample", spec).await;
    env.wait_running("sample", 1).await.unwrap();
    let dial = env.dial("sample").await.unwrap();
    let writes = async move {
        for number in 0.. {
            while let Err(error) = put(&dial, number % 4, 128 << 10).await {
                if error.contains("database space exceeded") {
                    return;
                }
                eprintln!("k{number} again: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    let full = tokio::time::timeout(CONVERGE_TIMEOUT, writes);
    let filled = env.netns_runtime().unwrap().run(full).await.unwrap();
    assert!(filled.is_ok(), "the database didn't become full: {filled:?}");
    let is_compacted =
        |status: &Value| status["phase"] == "Running" && !status["maintenance"]["compactedRevision"].is_null();
    env.until("sample", "free space in the database", is_compacted).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["put", "k", "v"]).await, "OK\n");
}

/// Writes a value through a new connection.
async fn put(dial: &Dialer, number: u32, bytes: usize) -> Result<(), String> {
    let mut client = dial.connect(0).await.map_err(|error| error.to_string())?;
    let put = client.put(format!("k{number}"), vec![b'v'; bytes], None).await;
    put.map(drop).map_err(|error| error.to_string())
}

pub async fn full_volume_is_reported_while_other_members_serve(env: &mut OperatorEnv) {
    let shell = Image::Debug.name();
    let manifest = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": {"name": "sample"},
        "spec": {
            "image": {"pullPolicy": "Never"},
            "storage": {"medium": "Memory", "size": "1Gi"},
            "podTemplate": {"containers": [{
                "name": "shell", "image": shell, "imagePullPolicy": "Never", "command": ["sleep", "infinity"],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }]},
        },
    });
    env.apply(&manifest.to_string()).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    let members = cluster["status"]["members"].as_array().unwrap();
    let follower = members.iter().find(|member| member["role"] == "Follower").unwrap()["name"].as_str().unwrap();

    let fill = ["exec", follower, "-c", "shell", "--", "dd", "if=/dev/zero", "of=/data/filler", "bs=1M"];
    let filled = env.kubectl(&fill).await.unwrap();
    assert!(filled.code != 0 && filled.stderr.contains("No space left"), "{filled:?}");
    // The member has preallocated its WAL, so it takes a while until it fails. Clients that were connected to it then
    // use another member.
    let dial = env.dial("sample").await.unwrap();
    let puts = async move {
        for number in 0..100 {
            while let Err(error) = put(&dial, number, 1 << 20).await {
                eprintln!("k{number} again: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    let puts = tokio::time::timeout(CONVERGE_TIMEOUT, puts);
    env.netns_runtime().unwrap().run(puts).await.unwrap().unwrap();
    env.until("sample", "a message about the volume", |status| mentions(status, "No space left")).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["put", "k", "v"]).await, "OK\n");
    let free = ["exec", follower, "-c", "shell", "--", "rm", "/data/filler"];
    env.kubectl(&free).await.unwrap().success().unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    let members = cluster["status"]["members"].as_array().unwrap();
    assert!(members.iter().any(|member| member["name"] == follower), "{follower} kept its volume");
}

#[tokio::test]
async fn scaling_completes_despite_api_server_restarts() {
    let mut env = OperatorEnv::start(1).await.unwrap();
    env.apply(THREE).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    for replicas in [5, 3] {
        env.patch_spec("sample", json!({"replicas": replicas})).await.unwrap();
        for _ in 0..2 {
            tokio::time::sleep(Duration::from_millis(rand::random_range(500..4000))).await;
            let downtime = Duration::from_millis(rand::random_range(100..5000));
            env.kubernetes_mut().unwrap().interrupt_api_server(downtime).await.unwrap();
        }
        env.wait_running("sample", replicas).await.unwrap();
    }
    assert_eq!(etcdctl_in(&env, "sample", &["put", "k", "v"]).await, "OK\n");
}

pub async fn deleted_objects_are_recreated_or_reported(env: &mut OperatorEnv) {
    let kstatus = KstatusChecker::in_namespace(env);
    env.apply(THREE).await.unwrap();
    let cluster = env.wait_running("sample", 3).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["put", "greeting", "hello"]).await, "OK\n");

    // Deletes an EtcdMember. The member is still in etcd's list, and only a user may decide to remove it there.
    let members = cluster["status"]["members"].as_array().unwrap();
    let follower = members.iter().find(|member| member["role"] == "Follower").unwrap();
    let (name, id) = (follower["name"].as_str().unwrap(), follower["id"].as_str().unwrap());
    env.kubernetes.api().expect(Method::DELETE, &env.path(&format!("etcdmembers/{name}")), None).await.unwrap();
    let remedy = format!("etcdctl member remove {id}");
    env.until("sample", "a message about the member", |status| mentions(status, &remedy)).await.unwrap();
    // etcd refuses the removal until all members have been connected for five seconds.
    wait::slowly_until("the removal", CONVERGE_TIMEOUT, async || {
        let output = etcdctl::run(&env.kubernetes, "sample", env.namespace, &["member", "remove", id]).await;
        Ok(output.success().map_or_else(|refusal| Check::Pending(refusal.to_string()), |_| Check::Ready(())))
    })
    .await
    .unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["get", "greeting"]).await, "greeting\nhello\n");

    // Deletes all pods at once. The new pods must use the old PVCs.
    env.kubectl(&["delete", "pods", "--all", "--grace-period=0", "--force"]).await.unwrap().success().unwrap();
    let is_disrupted = |status: &Value| status["phase"] != "Running";
    env.until("sample", "the loss of all pods", is_disrupted).await.unwrap();
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["get", "greeting"]).await, "greeting\nhello\n");

    // Deletes only the cluster and keeps its objects. A new cluster with the same name must adopt them.
    env.kubectl(&["delete", "etcdcluster", "sample", "--cascade=orphan"]).await.unwrap().success().unwrap();
    env.apply(THREE).await.unwrap();
    let adopted = env.wait_running("sample", 3).await.unwrap();
    assert_eq!(adopted["status"]["clusterId"], cluster["status"]["clusterId"]);
    let namespace = Namespace::of(env);
    velero::until_all_have_owners(namespace).await;
    assert_eq!(etcdctl_in(env, "sample", &["get", "greeting"]).await, "greeting\nhello\n");

    // Deletes the cluster during a change. A new cluster with the same name must start from the PVCs.
    env.patch_spec("sample", json!({"replicas": 5})).await.unwrap();
    env.until("sample", "a fourth member", |status| status["members"].as_array().is_some_and(|all| all.len() > 3))
        .await
        .unwrap();
    env.kubernetes.api().expect(Method::DELETE, &env.path(CLUSTER), None).await.unwrap();
    let none = |list: &Value| list["items"].as_array().is_some_and(Vec::is_empty);
    env.kubernetes
        .api()
        .until("the deletion of all members", CONVERGE_TIMEOUT, &env.path("etcdmembers"), none)
        .await
        .unwrap();
    env.kubernetes.api().until("the deletion of all pods", CONVERGE_TIMEOUT, &env.path("pods"), none).await.unwrap();
    let volumes = env.kubernetes.api().expect(Method::GET, &env.path("persistentvolumeclaims"), None).await.unwrap();
    assert!(volumes["items"].as_array().unwrap().len() >= 3, "{volumes:#}");
    env.apply(THREE).await.unwrap();
    // The PVC of the deleted EtcdMember is still marked as the first EtcdCluster's, so the user must choose.
    let stale = format!("data-{name}");
    env.until("sample", "a choice of PVCs", |status| status["phase"] == "Invalid" && mentions(status, &stale))
        .await
        .unwrap();
    Namespace::of(env).delete(&format!("persistentvolumeclaims/{stale}")).await;
    env.wait_running("sample", 3).await.unwrap();
    assert_eq!(etcdctl_in(env, "sample", &["get", "greeting"]).await, "greeting\nhello\n");
    kstatus.check(&[("EtcdCluster", "Degraded"), ("EtcdCluster", "Unavailable")]).await;
}
