//! Tests v3 discovery (`--discovery-endpoints`), where members register in another cluster.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a discovery service with a token for a cluster of this size.
async fn start_service(flavour: Flavour, token: &str, size: &str) -> Cluster {
    let service = Cluster::single(flavour).await.unwrap();
    let key = format!("/_etcd/registry/{token}/_config/size");
    service.client().await.unwrap().put(key, size, None).await.unwrap();
    service
}

/// Prepares members that know only the discovery service.
fn prepare_members(flavour: Flavour, size: usize, service: &Cluster, token: &str) -> Cluster {
    Cluster::builder(flavour, size)
        .flag(format!("--discovery-token={token}"))
        .flag(format!("--discovery-endpoints=http://{}", service.endpoints()[0]))
        .prepare()
        .unwrap()
}

async fn assert_bootstraps(members: &mut Cluster, size: usize) {
    for at in 0..size {
        members.member(at).start("").unwrap();
    }
    for at in 0..size {
        members.member(at).ready().await.unwrap();
    }
    let mut client = members.members()[0].client().await.unwrap();
    client.put("key", "value", None).await.unwrap();
    assert_eq!(client.member_list().await.unwrap().members().len(), size);
}

#[tokio::test]
async fn v3_discovery_bootstraps_cluster_and_rejects_extra_member() {
    for flavour in [Flavour::Upstream, Flavour::Quorate] {
        let service = start_service(flavour, "tkn", "3").await;
        let mut cluster = prepare_members(Flavour::Quorate, 4, &service, "tkn");
        assert_bootstraps(&mut cluster, 3).await;

        cluster.member(3).start("").unwrap();
        let refused = cluster.member(3).ready().await.unwrap_err().to_string();
        assert!(refused.contains("discovery: cluster is full"), "{refused}");
        let mut keys = service.client().await.unwrap();
        let registered = etcd_client::GetOptions::new().with_prefix().with_count_only();
        let registered = keys.get("/_etcd/registry/tkn/members/", Some(registered)).await.unwrap().count();
        assert_eq!(registered, 3, "a refused member leaves nothing behind");

        // A member that has a data directory restarts without the discovery service.
        drop(service);
        cluster.member(1).kill().unwrap();
        cluster.member(1).start("").unwrap();
        cluster.member(1).ready().await.unwrap();
    }
}

#[tokio::test]
async fn etcd_members_bootstrap_with_quorate_as_discovery_service() {
    let service = start_service(Flavour::Quorate, "tkn", "3").await;
    let mut cluster = prepare_members(Flavour::Upstream, 3, &service, "tkn");
    assert_bootstraps(&mut cluster, 3).await;
}

#[tokio::test]
async fn discovery_rejects_bad_size_and_retries_unreachable_service() {
    let mut service = start_service(Flavour::Upstream, "bad", "three").await;
    let mut cluster = prepare_members(Flavour::Quorate, 1, &service, "bad");
    cluster.member(0).start("").unwrap();
    let refused = cluster.member(0).ready().await.unwrap_err().to_string();
    assert!(refused.contains("discovery: size key is bad") && refused.contains("_config/size"), "{refused}");

    let mut cluster = prepare_members(Flavour::Quorate, 1, &service, "none");
    cluster.member(0).start("").unwrap();
    let refused = cluster.member(0).ready().await.unwrap_err().to_string();
    assert!(refused.contains("discovery: size key /_etcd/registry/none/_config/size not found"), "{refused}");

    service.client().await.unwrap().put("/_etcd/registry/late/_config/size", "1", None).await.unwrap();
    service.member(0).terminate().await.unwrap();
    let mut cluster = prepare_members(Flavour::Quorate, 1, &service, "late");
    cluster.member(0).start("").unwrap();
    wait::until("a failed attempt", WAIT_TIMEOUT, async || {
        let log = cluster.member(0).running()?.log();
        Ok(if log.contains("the discovery service failed") { Check::Ready(()) } else { Check::Pending(log) })
    })
    .await
    .unwrap();
    service.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
}
