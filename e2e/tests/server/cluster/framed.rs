//! Framed peer connections. Members silently fall back to gRPC, so no other test would notice their absence.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::tls_cluster::TlsCluster;
use quorate_e2e::wait::{self, Check};

pub async fn wait_for_upgrades(cluster: &mut Cluster) {
    for path in ["/quorate/framed/appends", "/quorate/framed/calls"] {
        wait::until(&format!("two upgrades at {path}"), Duration::from_secs(60), async || {
            let logs: String = (0..3).map(|at| cluster.member(at).running().unwrap().log()).collect();
            let upgrades = logs.lines().filter(|line| line.contains("established framed") && line.contains(path));
            Ok(match upgrades.count() {
                2.. => Check::Ready(()),
                count => Check::Pending(format!("{count} so far")),
            })
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn peers_upgrade_their_connections() {
    wait_for_upgrades(&mut Cluster::builder(Flavour::Quorate, 3).start().await.unwrap()).await;
}

#[tokio::test]
async fn peers_upgrade_their_connections_with_mtls() {
    let mut secured = TlsCluster::prepare(Flavour::Quorate, 3, &[]).unwrap();
    secured.start().await.unwrap();
    wait_for_upgrades(&mut secured.cluster).await;
}
