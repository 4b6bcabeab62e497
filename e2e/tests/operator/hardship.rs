//! Tests quotas, full disks, API server outages and deleted objects. The status must report each fault, and the
//! operator must recover once it is fixed.

use std::time::Duration;

use hyper::Method;
use quorate_e2e::history::Dial;
use quorate_e2e::kubernetes::operated::LIMIT;
use quorate_e2e::kubernetes::{Image, Operated};
use quorate_e2e::wait::{self, Look};
use serde_json::{Value, json};

use crate::THREE;
use crate::data::export;
use crate::install::verdicts::Verdicts;
use crate::support::etcdctl::{self, etcdctl};
use crate::support::namespace::Namespace;

const QUOTA: &str = "
apiVersion: v1
kind: ResourceQuota
metadata: {name: few, namespace: default}
spec: {hard: {pods: 1}}
";
const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas/few";
const MEMBERS: &str = "/apis/quorate.io/v1alpha1/namespaces/default/etcdmembers";
const CLUSTER: &str = "/apis/quorate.io/v1alpha1/namespaces/default/etcdclusters/sample";
const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

fn says(status: &Value, words: &str) -> bool {
    let members = status["members"].as_array().into_iter().flatten().map(|member| &member["message"]);
    members.chain([&status["message"]]).any(|message| message.as_str().is_some_and(|text| text.contains(words)))
}

#[tokio::test]
async fn status_reports_quota_and_scheduling_errors_until_fixed() {
    let mut site = Operated::start(1).await.unwrap();
    let quota_is_known = |quota: &Value| quota["status"]["hard"]["pods"] == "1";
    site.kubernetes.apply(QUOTA).await.unwrap();
    site.kubernetes.api().until("the quota", LIMIT, QUOTAS, quota_is_known).await.unwrap();
    let manifest = THREE.replace("  storage:", "  etcd: {quotaBackendBytes: 16777216}\n  storage:");
    site.kubernetes.apply(&manifest).await.unwrap();
    site.until("sample", "a message about the quota", |status| says(status, "exceeded quota")).await.unwrap();
    site.kubernetes.api().expect(Method::DELETE, QUOTAS, None).await.unwrap();
    site.running("sample", 3).await.unwrap();

    site.change("sample", json!({"podTemplate": {"nodeSelector": {"disk": "fast"}}})).await.unwrap();
    let stops = |status: &Value| says(status, "Unschedulable") && status["ready"] == "2/3";
    site.until("sample", "a message about the selector", stops).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["put", "k", "v"]).await, "OK\n");
    site.kubernetes.kubectl(&["label", "node", "node-1", "disk=fast"]).await.unwrap().success().unwrap();
    site.running("sample", 3).await.unwrap();

    site.change("sample", json!({"podTemplate": {"priorityClassName": "none-such"}})).await.unwrap();
    site.until("sample", "a message about the class", |status| says(status, "none-such")).await.unwrap();
    site.change("sample", json!({"podTemplate": {"priorityClassName": null}})).await.unwrap();
    site.running("sample", 3).await.unwrap();

    // Exceeding the backend quota must not crash a member, and the fix that the status suggests must work.
    let dial = site.dial("sample").await.unwrap();
    let refusal = async move {
        for number in 0..64 {
            // A put may also fail because of an election.
            match put(&dial, number).await {
                Err(refusal) if refusal.contains("database space exceeded") => return refusal,
                Err(error) => println!("k{number}: {error}"),
                Ok(()) => {}
            }
        }
        "none".to_owned()
    };
    let refusal = site.inside().unwrap().run(refusal).await.unwrap();
    assert!(refusal.contains("database space exceeded"), "{refusal}");
    site.until("sample", "a message about the database", |status| says(status, "raise spec.etcd.quotaBackendBytes"))
        .await
        .unwrap();
    site.change("sample", json!({"etcd": {"quotaBackendBytes": 1 << 28}})).await.unwrap();
    site.running("sample", 3).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["put", "k", "v"]).await, "OK\n");
}

/// Overwrites four 1 MiB values until old revisions exceed the backend quota.
#[tokio::test]
async fn auto_maintenance_compacts_and_clears_nospace_alarm() {
    let mut site = Operated::start(1).await.unwrap();
    let spec = "  replicas: 1\n  etcd: {quotaBackendBytes: 16777216}\n  maintenance: {auto: All}\n  storage:";
    let manifest = THREE.replace("  storage:", spec);
    site.kubernetes.apply(&manifest).await.unwrap();
    site.running("sample", 1).await.unwrap();
    let dial = site.dial("sample").await.unwrap();
    let writes = async move {
        for number in 0.. {
            while let Err(error) = put(&dial, number % 4).await {
                if error.contains("database space exceeded") {
                    return;
                }
                eprintln!("k{number} again: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    let full = tokio::time::timeout(LIMIT, writes);
    site.inside().unwrap().run(full).await.unwrap().expect("the database becomes full");
    let has_room =
        |status: &Value| status["phase"] == "Running" && !status["maintenance"]["compactedRevision"].is_null();
    site.until("sample", "free space in the database", has_room).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["put", "k", "v"]).await, "OK\n");
}

/// Writes a megabyte through a new connection.
async fn put(dial: &Dial, number: u32) -> Result<(), String> {
    let mut client = dial.connect(0).await.map_err(|error| error.to_string())?;
    let put = client.put(format!("k{number}"), vec![b'v'; 1 << 20], None).await;
    put.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn full_volume_is_reported_while_other_members_serve() {
    let mut site = Operated::start(1).await.unwrap();
    let shell = Image::Debug.name();
    site.kubernetes.load(Image::Debug).await.unwrap();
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
    site.kubernetes.apply(&manifest.to_string()).await.unwrap();
    let cluster = site.running("sample", 3).await.unwrap();
    let members = cluster["status"]["members"].as_array().unwrap();
    let follower = members.iter().find(|member| member["role"] == "Follower").unwrap()["name"].as_str().unwrap();

    let fill = ["exec", follower, "-c", "shell", "--", "dd", "if=/dev/zero", "of=/data/filler", "bs=1M"];
    let filled = site.kubernetes.kubectl(&fill).await.unwrap();
    assert!(filled.code != 0 && filled.stderr.contains("No space left"), "{filled:?}");
    // The member has preallocated its WAL, so it takes a while until it fails. Clients that were connected to it then use another
    // member.
    let dial = site.dial("sample").await.unwrap();
    let puts = async move {
        for number in 0..100 {
            while let Err(error) = put(&dial, number).await {
                eprintln!("k{number} again: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    let puts = tokio::time::timeout(LIMIT, puts);
    site.inside().unwrap().run(puts).await.unwrap().unwrap();
    site.until("sample", "a message about the volume", |status| says(status, "No space left")).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["put", "k", "v"]).await, "OK\n");
    let free = ["exec", follower, "-c", "shell", "--", "rm", "/data/filler"];
    site.kubernetes.kubectl(&free).await.unwrap().success().unwrap();
    let cluster = site.running("sample", 3).await.unwrap();
    let members = cluster["status"]["members"].as_array().unwrap();
    assert!(members.iter().any(|member| member["name"] == follower), "{follower} kept its volume");
}

#[tokio::test]
async fn scaling_completes_despite_api_server_restarts() {
    let mut site = Operated::start(1).await.unwrap();
    site.kubernetes.apply(THREE).await.unwrap();
    site.running("sample", 3).await.unwrap();
    for replicas in [5, 3] {
        site.change("sample", json!({"replicas": replicas})).await.unwrap();
        for _ in 0..2 {
            tokio::time::sleep(Duration::from_millis(rand::random_range(500..4000))).await;
            let away = Duration::from_millis(rand::random_range(100..5000));
            site.kubernetes.interrupt_api_server(away).await.unwrap();
        }
        site.running("sample", replicas).await.unwrap();
    }
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["put", "k", "v"]).await, "OK\n");
}

#[tokio::test]
async fn deleted_objects_are_recreated_or_reported() {
    let mut site = Operated::start(1).await.unwrap();
    let verdicts = Verdicts::start(&site.kubernetes);
    site.kubernetes.apply(THREE).await.unwrap();
    let cluster = site.running("sample", 3).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["put", "greeting", "hello"]).await, "OK\n");

    // Deletes an EtcdMember. The member is still in etcd's list, and only a user may decide to remove it there.
    let members = cluster["status"]["members"].as_array().unwrap();
    let follower = members.iter().find(|member| member["role"] == "Follower").unwrap();
    let (name, id) = (follower["name"].as_str().unwrap(), follower["id"].as_str().unwrap());
    site.kubernetes.api().expect(Method::DELETE, &format!("{MEMBERS}/{name}"), None).await.unwrap();
    let remedy = format!("etcdctl member remove {id}");
    site.until("sample", "a message about the member", |status| says(status, &remedy)).await.unwrap();
    // etcd refuses the removal until all members have been connected for five seconds.
    wait::until("the removal", LIMIT, async || {
        let output = etcdctl::run(&site.kubernetes, "sample", "default", &["member", "remove", id]).await;
        Ok(output.success().map_or_else(|refusal| Look::NotYet(refusal.to_string()), |_| Look::Yes(())))
    })
    .await
    .unwrap();
    site.running("sample", 3).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["get", "greeting"]).await, "greeting\nhello\n");

    // Deletes all pods at once. The new pods must use the old PVCs.
    site.kubernetes
        .kubectl(&["delete", "pods", "--all", "--grace-period=0", "--force"])
        .await
        .unwrap()
        .success()
        .unwrap();
    let comes_back = |status: &Value| status["phase"] != "Running";
    site.until("sample", "the loss of all pods", comes_back).await.unwrap();
    site.running("sample", 3).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["get", "greeting"]).await, "greeting\nhello\n");

    // Deletes only the cluster and keeps its objects. A new cluster with the same name must adopt them.
    site.kubernetes.kubectl(&["delete", "etcdcluster", "sample", "--cascade=orphan"]).await.unwrap().success().unwrap();
    site.kubernetes.apply(THREE).await.unwrap();
    let adopted = site.running("sample", 3).await.unwrap();
    assert_eq!(adopted["status"]["clusterId"], cluster["status"]["clusterId"]);
    let namespace = Namespace { kubernetes: &site.kubernetes, name: "default" };
    export::until_all_have_owners(namespace).await;
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["get", "greeting"]).await, "greeting\nhello\n");

    // Deletes the cluster during a change. A new cluster with the same name must start empty, but the old PVCs are kept.
    site.change("sample", json!({"replicas": 5})).await.unwrap();
    site.until("sample", "a fourth member", |status| status["members"].as_array().is_some_and(|all| all.len() > 3))
        .await
        .unwrap();
    site.kubernetes.api().expect(Method::DELETE, CLUSTER, None).await.unwrap();
    let none = |list: &Value| list["items"].as_array().is_some_and(Vec::is_empty);
    site.kubernetes.api().until("the deletion of all members", LIMIT, MEMBERS, none).await.unwrap();
    site.kubernetes.api().until("the deletion of all pods", LIMIT, PODS, none).await.unwrap();
    let volumes = site.kubernetes.api().expect(Method::GET, CLAIMS, None).await.unwrap();
    assert!(volumes["items"].as_array().unwrap().len() >= 3, "{volumes:#}");
    site.kubernetes.apply(THREE).await.unwrap();
    site.running("sample", 3).await.unwrap();
    assert_eq!(etcdctl(&site.kubernetes, "sample", "default", &["get", "greeting"]).await, "");
    verdicts.check(&[("EtcdCluster", "Degraded"), ("EtcdCluster", "Unavailable")]).await;
}
