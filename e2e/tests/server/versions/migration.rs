//! Tests in-place migration: starts Quorate on etcd's data directories, and vice versa. Quorate must either serve or
//! leave the directory usable by etcd.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::DirSnapshot;
use quorate_e2e::history::Traffic;
use quorate_e2e::wait::{self, Check};

use crate::cluster::{PREFIX, check_history, wait_for_progress};
use crate::recovery::data_loss::{failure_log, put_many};
use crate::recovery::replacement::{KEYS, assert_recovered, start_and_fill, wait_until_unready};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

fn etcd_cluster(size: usize) -> Cluster {
    Cluster::builder(Flavour::Upstream, size).prepare().unwrap()
}

fn launch_as(cluster: &mut Cluster, at: usize, flavour: Flavour) {
    cluster.member(at).set_flavour(flavour);
    cluster.launch(at).unwrap();
}

async fn assert_rejects_etcd_peers(cluster: &mut Cluster, at: usize) {
    let log = failure_log(cluster, at).await;
    assert!(log.lines().last().unwrap().contains("still run etcd"), "{log}");
}

/// Starts Quorate on a stopped etcd member's data directory, expects it to exit without changes, and restarts etcd.
async fn try_migrate_and_revert(cluster: &mut Cluster, at: usize) {
    let contents = DirSnapshot::capture(&cluster.members()[at].data_dir()).unwrap();
    launch_as(cluster, at, Flavour::Quorate);
    assert_rejects_etcd_peers(cluster, at).await;
    assert_eq!(contents.changes().unwrap(), []);
    launch_as(cluster, at, Flavour::Upstream);
    cluster.member(at).ready().await.unwrap();
}

#[tokio::test]
async fn migrating_one_member_of_idle_etcd_cluster_is_rejected() {
    let mut cluster = etcd_cluster(3);
    let before = start_and_fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    try_migrate_and_revert(&mut cluster, 2).await;
    assert_recovered(&mut cluster, &before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migrating_one_member_of_busy_etcd_cluster_is_rejected() {
    let mut cluster = etcd_cluster(3);
    cluster.launch_all().await.unwrap();
    let traffic = Traffic::start(&cluster.endpoints(), PREFIX, 3, 12, rand::random());
    let progress = traffic.progress();
    for is_killed in [false, true] {
        wait_for_progress(&progress, "the start of etcd").await;
        match is_killed {
            true => cluster.member(2).kill().unwrap(),
            false => drop(cluster.member(2).terminate().await.unwrap()),
        }
        try_migrate_and_revert(&mut cluster, 2).await;
    }
    wait_for_progress(&progress, "the return to etcd").await;
    check_history(&cluster, traffic).await;
}

/// Stops all etcd members and starts Quorate on member 0's data directory, where the import waits for a quorum. Returns
/// the directory's previous contents.
async fn start_pending_import(cluster: &mut Cluster) -> DirSnapshot {
    // Stop the leader last, so that it doesn't transfer leadership.
    for at in [2, 1, 0] {
        cluster.member(at).terminate().await.unwrap();
    }
    let contents = DirSnapshot::capture(&cluster.members()[0].data_dir()).unwrap();
    launch_as(cluster, 0, Flavour::Quorate);
    cluster.member(0).running().unwrap().wait_for_log("waiting to import").await.unwrap();
    wait_until_unready(cluster.member(0)).await;
    contents
}

#[tokio::test]
async fn etcd_restarts_on_data_dir_with_pending_import() {
    let mut cluster = etcd_cluster(3);
    let before = start_and_fill(&mut cluster).await;
    let contents = start_pending_import(&mut cluster).await;
    cluster.member(0).terminate().await.unwrap();
    assert_eq!(contents.losses().unwrap(), []);
    for at in 0..3 {
        launch_as(&mut cluster, at, Flavour::Upstream);
    }
    assert_recovered(&mut cluster, &before).await;
}

#[tokio::test]
async fn pending_import_aborts_when_peers_restart_as_etcd() {
    let mut cluster = etcd_cluster(3);
    let before = start_and_fill(&mut cluster).await;
    let contents = start_pending_import(&mut cluster).await;
    for at in [1, 2] {
        cluster.launch(at).unwrap();
    }
    assert_rejects_etcd_peers(&mut cluster, 0).await;
    assert_eq!(contents.losses().unwrap(), []);
    launch_as(&mut cluster, 0, Flavour::Upstream);
    assert_recovered(&mut cluster, &before).await;
}

#[tokio::test]
async fn pending_import_completes_when_quorum_runs_quorate() {
    let mut cluster = etcd_cluster(3);
    let before = start_and_fill(&mut cluster).await;
    start_pending_import(&mut cluster).await;
    launch_as(&mut cluster, 1, Flavour::Quorate);
    for at in [0, 1] {
        cluster.member(at).ready().await.unwrap();
    }
    put_many(&cluster, 0, 0, KEYS).await;
    launch_as(&mut cluster, 2, Flavour::Quorate);
    assert_recovered(&mut cluster, &before).await;
    cluster.check_hashes_match().await.unwrap();
}

#[tokio::test]
async fn quorate_member_refuses_to_join_etcd_cluster() {
    let mut cluster = etcd_cluster(2);
    cluster.launch_first(1).await.unwrap();
    cluster.add(1).await.unwrap();
    launch_as(&mut cluster, 1, Flavour::Quorate);
    assert_rejects_etcd_peers(&mut cluster, 1).await;
    launch_as(&mut cluster, 1, Flavour::Upstream);
    cluster.member(1).ready().await.unwrap();
}

/// An installer that rolls back a migration may start upstream etcd on Quorate's data directory. etcd fails to start,
/// and Quorate must still find all its data afterwards.
#[tokio::test]
async fn data_survives_failed_etcd_start_on_quorate_data_dir() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    let before = start_and_fill(&mut cluster).await;
    cluster.member(0).terminate().await.unwrap();
    let contents = DirSnapshot::capture(&cluster.members()[0].data_dir()).unwrap();
    launch_as(&mut cluster, 0, Flavour::Upstream);
    let etcd = cluster.member(0).running().unwrap();
    let status = wait::until("etcd to exit", WAIT_TIMEOUT, async || {
        Ok(etcd.try_wait()?.map_or_else(|| Check::Pending(etcd.log()), Check::Ready))
    });
    assert!(!status.await.unwrap().success());
    assert_eq!(contents.changes().unwrap(), []);

    launch_as(&mut cluster, 0, Flavour::Quorate);
    assert_recovered(&mut cluster, &before).await;
}
