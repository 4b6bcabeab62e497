//! Enables and cancels a downgrade, and checks the versions that members and snapshots report.

use std::time::Duration;

use http_body_util::{BodyExt, Empty};
use hyper::Method;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

async fn send(method: Method, url: &str) -> (u16, String) {
    let client = Client::builder(TokioExecutor::new()).build_http();
    let request = hyper::Request::builder().method(method).uri(url).body(Empty::<Bytes>::new()).unwrap();
    let response = client.request(request).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

/// Returns a line for each member. It has the versions of the server, the cluster and the storage, whether a downgrade
/// is in progress, its target version, and the response of `/downgrade/enabled`.
async fn version_summaries(cluster: &Cluster, ctl: &Ctl) -> Vec<String> {
    let printed = ctl.run(&["endpoint", "status", "-w", "json"]).await.unwrap().success().unwrap();
    let statuses: Value = serde_json::from_str(&printed).unwrap();
    let mut reported = Vec::new();
    for (member, status) in cluster.members().iter().zip(statuses.as_array().unwrap()) {
        let (_, versions) = send(Method::GET, &format!("http://{}/version", member.endpoint())).await;
        let versions: Value = serde_json::from_str(&versions).unwrap();
        let (_, enabled) = send(Method::GET, &format!("{}/downgrade/enabled", member.peer_url())).await;
        let downgrade = &status["Status"]["downgradeInfo"];
        reported.push(format!(
            "{} {} {} {} {} {enabled}",
            versions["etcdserver"].as_str().unwrap(),
            versions["etcdcluster"].as_str().unwrap(),
            status["Status"]["storageVersion"].as_str().unwrap_or("no storage version"),
            downgrade["enabled"].as_bool().unwrap_or_default(),
            downgrade["targetVersion"].as_str().unwrap_or("no target"),
        ));
    }
    reported
}

async fn wait_for_versions(cluster: &Cluster, ctl: &Ctl, expected: &str) {
    wait::until(expected, WAIT_TIMEOUT, async || {
        let reported = version_summaries(cluster, ctl).await;
        Ok(if reported.iter().all(|reported| reported == expected) {
            Check::Ready(())
        } else {
            Check::Pending(format!("{reported:?}"))
        })
    })
    .await
    .unwrap();
}

/// Saves a snapshot and returns its storage version.
async fn snapshot_version(cluster: &Cluster, flavour: Flavour) -> String {
    let file = cluster.dir().join("snapshot.db").display().to_string();
    let ctl = Ctl::etcdctl(flavour, &cluster.endpoints()[..1]).unwrap();
    ctl.run(&["snapshot", "save", &file]).await.unwrap().success().unwrap();
    let status = Ctl::etcdutl(flavour).unwrap().run(&["snapshot", "status", &file, "-w", "json"]).await.unwrap();
    let status: Value = serde_json::from_str(&status.success().unwrap()).unwrap();
    status["version"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn downgrade_lowers_cluster_version_until_cancelled() {
    let flavour = Flavour::under_test();
    let mut cluster = Cluster::builder(flavour, 3).start().await.unwrap();
    let ctl = Ctl::etcdctl(flavour, &cluster.endpoints()).unwrap();
    wait_for_versions(&cluster, &ctl, "3.7.3 3.7.0 3.7.0 false no target false").await;
    assert_eq!(snapshot_version(&cluster, flavour).await, "3.7.0");

    ctl.run(&["downgrade", "enable", "3.6"]).await.unwrap().success().unwrap();
    let lowered = "3.7.3 3.6.0 3.6.0 true 3.6.0 true";
    wait_for_versions(&cluster, &ctl, lowered).await;
    assert_eq!(snapshot_version(&cluster, flavour).await, "3.6.0");
    let again = ctl.run(&["downgrade", "enable", "3.5"]).await.unwrap();
    assert!(again.stderr.contains("cluster has a downgrade job in progress"), "{}", again.stderr);

    cluster.kill_all().unwrap();
    cluster.launch_all().await.unwrap();
    wait_for_versions(&cluster, &ctl, lowered).await;
    ctl.run(&["put", "k", "v"]).await.unwrap().success().unwrap();

    ctl.run(&["downgrade", "cancel"]).await.unwrap().success().unwrap();
    wait_for_versions(&cluster, &ctl, "3.7.3 3.7.0 3.7.0 false no target false").await;
    assert_eq!(snapshot_version(&cluster, flavour).await, "3.7.0");
}

#[tokio::test]
async fn downgrade_enabled_endpoint_only_allows_get() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let url = format!("{}/downgrade/enabled", cluster.members()[0].peer_url());
    assert_eq!(send(Method::GET, &url).await, (200, "false".to_owned()));
    assert_eq!(send(Method::POST, &url).await, (405, "Method Not Allowed\n".to_owned()));
}
