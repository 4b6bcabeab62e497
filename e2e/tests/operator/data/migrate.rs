//! Migrates an upstream etcd cluster with authentication to Quorate while clients write to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use etcd_client::{Client, Txn, TxnOp};
use hyper::Method;
use quorate_e2e::history::Dialer;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Image, OperatorEnv};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::support::etcdctl::etcdctl_in;

const KEYS: usize = 100_000;
const KEYS_PER_TRANSACTION: usize = 100;
/// Pause between two writes. Without it, six members would starve Kubernetes of CPU.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

fn cluster(name: &str, more: &Value) -> String {
    let mut spec = json!({"replicas": 3, "storage": {"size": "2Gi"}});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": {"name": name}, "spec": spec})
        .to_string()
}

/// Repeats a write until it is acknowledged, because an election may lose it.
async fn commit(client: &mut Client, operations: Vec<TxnOp>) {
    let started = Instant::now();
    while let Err(error) = client.txn(Txn::new().and_then(operations.clone())).await {
        assert!(started.elapsed() < CONVERGE_TIMEOUT, "{error}");
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

async fn fill(dial: Dialer) {
    let mut client = dial.connect(0).await.unwrap();
    for first in (0..KEYS).step_by(KEYS_PER_TRANSACTION) {
        let puts = (first..first + KEYS_PER_TRANSACTION)
            .map(|key| TxnOp::put(format!("kept/{key:06}"), "x".repeat(100), None));
        commit(&mut client, puts.collect()).await;
    }
}

/// Writes and deletes keys until `stop` is set, and records the number of the last acknowledged write.
async fn write(dial: Dialer, stop: Arc<AtomicBool>, acknowledged: Arc<AtomicU64>) {
    let mut client = dial.connect(0).await.unwrap();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        commit(&mut client, vec![TxnOp::put(format!("live/{}", number % 1000), number.to_string(), None)]).await;
        if number % 10 == 0 {
            // Never deletes the key that was just written, which the test reads back after the cutover.
            commit(&mut client, vec![TxnOp::delete(format!("live/{}", (number * 7 + 1) % 1000), None)]).await;
        }
        acknowledged.store(number, Ordering::Relaxed);
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

async fn hash(env: &OperatorEnv, name: &str, revision: i64) -> Vec<i64> {
    let arguments = ["endpoint", "hashkv", &format!("--rev={revision}"), "--cluster", "--write-out=json"];
    let reported: Value = serde_json::from_str(&etcdctl_in(env, name, &arguments).await).unwrap();
    reported.as_array().unwrap().iter().map(|one| one["HashKV"]["hash"].as_i64().unwrap()).collect()
}

pub async fn migration_from_etcd_under_load_loses_no_data(env: &mut OperatorEnv) {
    let image = Image::UpstreamEtcd.name();
    let (repository, tag) = image.rsplit_once(':').unwrap();
    let upstream = json!({"image": {"repository": repository, "tag": tag, "pullPolicy": "Never"}});
    env.apply(&cluster("old", &upstream)).await.unwrap();
    env.wait_running("old", 3).await.unwrap();
    let old = env.dial("old").await.unwrap();
    let netns = env.netns_runtime().unwrap();
    netns.run(fill(old.clone())).await.unwrap();
    let lease = etcdctl_in(env, "old", &["lease", "grant", "4000"]).await;
    let lease = lease.split(' ').nth(1).unwrap().to_owned();
    etcdctl_in(env, "old", &["put", "leased", "x", &format!("--lease={lease}")]).await;
    for command in ["user add root --no-password", "user add app:one", "user grant-role app root", "auth enable"] {
        etcdctl_in(env, "old", &command.split(' ').collect::<Vec<_>>()).await;
    }

    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writer = netns.enter(|| tokio::spawn(write(old, stop.clone(), acknowledged.clone())));
    let source = format!("https://old-client.{}.svc:2379", env.namespace);
    let migrate = json!({
        "image": {"pullPolicy": "Never"},
        "bootstrap": {"migrate": {"endpoints": [source], "tlsSecret": "old-client-tls"}},
    });
    env.apply(&cluster("new", &migrate)).await.unwrap();
    let follows = |status: &Value| {
        status["ready"] == "3/3" && status["migration"]["phase"] == "Following" && status["migration"]["lag"] == 0
    };
    let following = env.until("new", "the mirror", follows).await.unwrap();
    let is_available = |status: &Value| {
        status["conditions"].as_array().unwrap().iter().any(|one| one["type"] == "Available" && one["status"] == "True")
    };
    assert!(!is_available(&following["status"]), "must not be Available before the cutover: {following:#}");

    // Stop the writer, then cut over to the new cluster.
    stop.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    let last = acknowledged.load(Ordering::Relaxed);
    etcdctl_in(env, "old", &["user", "add", "late", "--no-password"]).await;
    let stopped = Instant::now();
    env.patch_spec("new", json!({"cutOver": true})).await.unwrap();
    let done = env.until("new", "the cut", |status| status["migration"]["phase"] == "Done").await.unwrap();
    println!("cut over {:?} after the last write", stopped.elapsed());
    let migration = &done["status"]["migration"];
    let (revision, reported) = (migration["revision"].as_i64().unwrap(), migration["hashKv"].as_i64().unwrap());
    for name in ["old", "new"] {
        assert_eq!(hash(env, name, revision).await, [reported; 3], "{name} at {revision}");
    }
    env.wait_running("new", 3).await.unwrap();
    let count = etcdctl_in(env, "new", &["get", "--prefix", "kept/", "--count-only", "--write-out=fields"]).await;
    assert!(count.contains(&format!("\"Count\" : {KEYS}")), "{count}");
    let newest = etcdctl_in(env, "new", &["get", &format!("live/{}", last % 1000), "--print-value-only"]).await;
    assert_eq!(newest.trim(), last.to_string());
    let leased = etcdctl_in(env, "new", &["lease", "timetolive", &lease, "--keys"]).await;
    assert!(leased.contains("leased"), "{leased}");
    assert_eq!(etcdctl_in(env, "new", &["user", "list"]).await, "app\nlate\nroot\n");
    assert_eq!(etcdctl_in(env, "new", &["--user=app:one", "put", "after", "the cut"]).await, "OK\n");
    wait::slowly_until("the deletion of the mirror", CONVERGE_TIMEOUT, async || {
        let left = env.kubernetes.api().expect(Method::GET, &env.path("deployments"), None).await?;
        let left = left["items"].as_array().map_or(0, Vec::len);
        Ok(if left == 0 { Check::Ready(()) } else { Check::Pending(format!("{left} deployments")) })
    })
    .await
    .unwrap();
}
