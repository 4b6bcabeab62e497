//! Restarts members and moves them to other nodes while users delete PVCs. No acknowledged write may be lost, and at the end no member
//! may use a deleted PVC. The status must never give advice that could lose data.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::Method;
use quorate_e2e::kubernetes::Operated;
use quorate_e2e::kubernetes::operated::LIMIT;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::data::claims::{CLAIMS, PODS, delete_claims, ends};
use crate::support::writer::Writer;

const CLUSTER: &str = "/apis/quorate.io/v1alpha1/namespaces/default/etcdclusters/sample";
const SAMPLES_EVERY: Duration = Duration::from_millis(100);

/// Watches the status of a cluster that has already served clients. Fails if the status reports that the cluster is forming, or gives advice
/// that could lose data.
fn watch(site: &Operated) -> JoinHandle<()> {
    let api = site.kubernetes.api().clone();
    tokio::spawn(async move {
        let mut told = BTreeSet::new();
        loop {
            let status = api.expect(Method::GET, CLUSTER, None).await.unwrap()["status"].take();
            let (phase, message) = (status["phase"].as_str().unwrap(), status["message"].as_str().unwrap());
            if told.insert(format!("{phase}: {message}")) {
                println!("{phase}: {message}");
            }
            let costs = ["backup", "consent", "delete this"].iter().any(|word| message.contains(word));
            assert!(phase != "Forming" && !costs, "{phase}: {message}");
            tokio::time::sleep(SAMPLES_EVERY).await;
        }
    })
}

async fn succeeds(site: &Operated, arguments: &[&str]) {
    site.kubernetes.kubectl(arguments).await.unwrap().success().unwrap();
}

async fn restart(site: &Operated) {
    let plugin = site.kubernetes.plugin(&site.kubernetes.kubeconfig()).unwrap();
    plugin.run(&["restart", "sample"]).await.unwrap().success().unwrap();
}

/// Waits until no PVC is being deleted and all members are ready.
async fn settles(site: &mut Operated, replicas: usize) -> Value {
    let all_stay = |claims: &Value| {
        claims["items"]
            .as_array()
            .is_some_and(|all| all.iter().all(|one| one["metadata"]["deletionTimestamp"].is_null()))
    };
    site.kubernetes.api().until("no terminating PVCs", 2 * LIMIT, CLAIMS, all_stay).await.unwrap();
    site.running("sample", replicas).await.unwrap()
}

fn nodes(cluster: &Value) -> Vec<String> {
    let members = cluster["status"]["members"].as_array().unwrap();
    members.iter().map(|member| member["node"].as_str().unwrap().to_owned()).collect()
}

/// Moves members to another node, as docs/operator/operations.md describes: cordons the node and deletes the PVCs. Also restarts all
/// members, and deletes the PVCs of members that join meanwhile.
async fn move_and_restart(site: &mut Operated, replicas: usize) {
    let before = site.running("sample", replicas).await.unwrap();
    let left = nodes(&before).swap_remove(0);
    succeeds(site, &["cordon", &left]).await;
    delete_claims(site).await;
    restart(site).await;
    let grows = |status: &Value| status["voters"].as_u64() > Some(replicas as u64);
    site.until("sample", "one member more", grows).await.unwrap();
    delete_claims(site).await;
    let after = settles(site, replicas).await;
    assert!(!nodes(&after).contains(&left), "{after:#}");
    succeeds(site, &["uncordon", &left]).await;
}

/// Deletes the PVCs after the first pod of a restart has terminated, when no pod uses its PVC.
async fn restart_between_pods(site: &mut Operated, replicas: usize) {
    restart(site).await;
    site.kubernetes.api().until("the termination of a pod", LIMIT, PODS, ends).await.unwrap();
    delete_claims(site).await;
    settles(site, replicas).await;
}

async fn lacks_its_image(site: &mut Operated) {
    site.change("sample", json!({"image": {"repository": "quorate.test/nothere"}})).await.unwrap();
    let says_cure =
        |status: &Value| status["message"].as_str().is_some_and(|text| text.contains("correct the image (spec.image"));
    site.until("sample", "a message about the image", says_cure).await.unwrap();
    site.change("sample", json!({"image": {"repository": null}})).await.unwrap();
    site.running("sample", 1).await.unwrap();
}

/// Forces a single member to a node that doesn't have its PV, and deletes its PVC. The member can't run there, but its data must not be
/// lost.
async fn send_to_where_its_disk_is_not(site: &mut Operated) {
    let here = nodes(&site.running("sample", 1).await.unwrap()).swap_remove(0);
    let there = if here == "node-1" { "node-2" } else { "node-1" };
    let selector = json!({"podTemplate": {"nodeSelector": {"kubernetes.io/hostname": there}}});
    site.change("sample", selector).await.unwrap();
    let says_why = |status: &Value| status["message"].as_str().is_some_and(|text| text.contains("kubectl uncordon"));
    site.until("sample", "a message about the node", says_why).await.unwrap();
    let claims = site.kubernetes.api().expect(Method::GET, CLAIMS, None).await.unwrap();
    let disk = claims["items"][0]["spec"]["volumeName"].clone();
    delete_claims(site).await;
    site.change("sample", json!({"podTemplate": {"nodeSelector": null}})).await.unwrap();
    settles(site, 1).await;
    let claims = site.kubernetes.api().expect(Method::GET, CLAIMS, None).await.unwrap();
    assert_eq!(claims["items"][0]["spec"]["volumeName"], disk);
}

#[tokio::test]
async fn moving_members_with_deleted_pvcs_loses_no_acknowledged_write() {
    let mut site = Operated::start(2).await.unwrap();
    site.kubernetes.apply(crate::SINGLE).await.unwrap();
    site.running("sample", 1).await.unwrap();
    let writer = Writer::start(&site).await;
    let watch = watch(&site);

    lacks_its_image(&mut site).await;
    send_to_where_its_disk_is_not(&mut site).await;
    move_and_restart(&mut site, 1).await;
    site.change("sample", json!({"replicas": 2})).await.unwrap();
    site.running("sample", 2).await.unwrap();
    restart_between_pods(&mut site, 2).await;
    site.change("sample", json!({"replicas": 3})).await.unwrap();
    move_and_restart(&mut site, 3).await;

    assert!(!watch.is_finished(), "{:?}", watch.await);
    watch.abort();
    let verdict = writer.verdict(&site).await;
    assert!(verdict.writes > 500, "{verdict:?}");
}
