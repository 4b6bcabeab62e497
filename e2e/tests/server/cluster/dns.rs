//! Which steps wait for slow DNS, and which use the last known addresses.

use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::CertSpec;
use quorate_e2e::chaos::Cluster;
use quorate_e2e::environment::machines::{NAME_SERVER, PEER_PORT, client_address};
use quorate_e2e::wait::{self, Check};
use tokio::process::Command;

use super::chaos::deploy;

#[tokio::test]
#[ignore = "needs root, tools"]
async fn import_waits_for_only_one_lookup_of_each_peer() {
    let mut cluster = deploy("mixed host-names").await;
    cluster.stop(2).await.unwrap();
    cluster.name_server.ignore_repeated_queries();
    cluster.swap(2).await.unwrap();
    cluster.wait_until_healthy(2).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn copy_of_running_member_is_refused_while_dns_is_slow() {
    // `add-member` only provides the second machine.
    let mut cluster = deploy("one-member host-names add-member").await;
    cluster.stop(0).await.unwrap();
    let directories = [0, 1].map(|at| cluster.members[at].data_dir());
    assert!(Command::new("cp").arg("-a").args(directories).status().await.unwrap().success());
    cluster.start(0).unwrap();
    cluster.wait_until_healthy(0).await.unwrap();

    cluster.name_server.set_latency(Some(Duration::from_secs(3)));
    cluster.start(1).unwrap();
    let copy = &mut cluster.machines.member_mut(1).unwrap().process;
    assert!(!copy.wait_for_exit().await.unwrap().success());
    assert!(copy.log().contains("is running already"), "{}", copy.log());
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn san_verification_refuses_former_address_while_dns_is_slow() {
    const NAME: &str = "moved.example.test";
    const TTL: Duration = Duration::from_secs(1);
    let mut cluster = deploy("one-member tls").await;
    let mut curl = request_as_peer(&mut cluster, &[NAME]);
    cluster.name_server.set_latency(Some(Duration::from_millis(100)));
    // The test's own address is the name server's.
    cluster.name_server.set_record(NAME.into(), NAME_SERVER);
    assert!(curl.output().await.unwrap().status.success());

    cluster.name_server.set_record(NAME.into(), Ipv4Addr::LOCALHOST);
    tokio::time::sleep(TTL).await;
    assert!(!curl.output().await.unwrap().status.success());
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn wildcard_san_does_not_wait_for_lookups_of_other_sans() {
    let mut cluster = deploy("one-member tls").await;
    cluster.name_server.set_latency(Some(Duration::from_secs(3)));
    let mut curl = request_as_peer(&mut cluster, &["*.example.test", "other.example.test"]);
    let _curl = curl.kill_on_drop(true).spawn().unwrap();
    wait_for_concurrent_lookups(&cluster, 2).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn restarting_member_looks_up_peers_together_with_own_name() {
    let mut cluster = deploy("host-names").await;
    for at in 0..3 {
        cluster.kill(at).await.unwrap();
    }
    cluster.name_server.set_latency(Some(Duration::from_secs(3)));
    cluster.start(0).unwrap();
    wait_for_concurrent_lookups(&cluster, 3).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn member_is_swapped_while_etcd_looks_up_its_sans_one_at_a_time() {
    let mut cluster =
        Cluster::prepare(&"tls host-names".parse().unwrap(), &Flavour::Upstream.etcd().unwrap()).await.unwrap();
    cluster.bootstrap().await.unwrap();
    cluster.server = Flavour::under_test().etcd().unwrap();
    let names =
        ["m0.example.test", "m1.example.test", "alias.example.test", "m2.example.test"].map(String::from).into();
    cluster.ca.sign("peer-m2", &CertSpec { names, ..CertSpec::local("peer") }).unwrap();
    cluster.name_server.set_latency(Some(Duration::from_millis(600)));
    cluster.swap(2).await.unwrap();
    cluster.wait_until_healthy(2).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn member_without_wal_is_replaced_while_dns_is_slow() {
    let mut cluster = deploy("host-names").await;
    cluster.stop(2).await.unwrap();
    cluster.delete(2, cluster.members[2].wal_dir()).await.unwrap();
    cluster.name_server.set_latency(Some(Duration::from_secs(4)));
    cluster.start(2).unwrap();
    cluster.wait_until_healthy(2).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn force_new_cluster_is_refused_while_dns_is_slow() {
    let mut cluster = deploy("host-names").await;
    cluster.stop(2).await.unwrap();
    cluster.name_server.set_latency(Some(Duration::from_secs(3)));
    let mut command = cluster.machines.command(2, &cluster.server);
    command.args(cluster.flags(2)).arg("--force-new-cluster");
    cluster.machines.start(2, command).unwrap();
    let forced = &mut cluster.machines.member_mut(2).unwrap().process;
    assert!(!forced.wait_for_exit().await.unwrap().success());
    assert!(forced.log().contains("the other members have a quorum"), "{}", forced.log());
}

async fn wait_for_concurrent_lookups(cluster: &Cluster, count: usize) {
    wait::until("concurrent lookups", Duration::from_secs(20), async || {
        let names = cluster.name_server.pending();
        Ok(if names.len() >= count { Check::Ready(()) } else { Check::Pending(names.join(", ")) })
    })
    .await
    .unwrap();
}

/// Returns a request to the first member's peer port, with a certificate for `sans`.
fn request_as_peer(cluster: &mut Cluster, sans: &[&str]) -> Command {
    let names = sans.iter().map(|&name| name.into()).collect();
    cluster.ca.sign("curl", &CertSpec { names, ..CertSpec::local("peer") }).unwrap();
    let mut curl = Command::new("curl");
    curl.current_dir(cluster.machines.dir())
        .args(["--noproxy", "*", "--fail", "--insecure", "--cert", "curl.crt", "--key", "curl.key"])
        .arg(format!("https://{}:{PEER_PORT}/version", client_address(0).ip()));
    curl
}
