//! Tests in-place migration: starts Quorate on etcd's data directories, and vice versa. Quorate must either serve or
//! leave the directory usable by etcd.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::DirSnapshot;
use quorate_e2e::wait::{self, Check};

use super::takeover::{start, takeover};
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

async fn assert_rejects_etcd_peers(cluster: &mut Cluster, at: usize, reason: &str) {
    let log = failure_log(cluster, at).await;
    assert!(log.lines().last().is_some_and(|line| line.contains("still run etcd") && line.contains(reason)), "{log}");
}

fn has_joined_etcd(cluster: &Cluster, at: usize) -> bool {
    cluster.members()[at].data_dir().join("member/takeover").exists()
}

#[tokio::test]
#[ignore = "needs tools"]
async fn swap_is_refused_for_etcd_3_4_v2_keys_and_forced_cluster() {
    for (release, flag, reason) in [
        ("3.4", "--discard-v2-keys", "not 3.4."),
        ("3.5", "--discard-v2-keys", "/config"),
        ("3.5", "--force-new-cluster", "--force-new-cluster"),
    ] {
        let mut cluster = Cluster::builder(Flavour::Upstream, 2).flag("--enable-v2").prepare().unwrap();
        start(&mut cluster, release).await;
        let address = cluster.member(1).endpoint().parse().unwrap();
        let put = async || {
            Ok(match health::send("PUT", address, "/v2/keys/config?value=1").await {
                Ok((200 | 201, _)) => Check::Ready(()),
                other => Check::Pending(format!("{other:?}")),
            })
        };
        wait::until("a v2 key", WAIT_TIMEOUT, put).await.unwrap();
        cluster.member(1).kill().unwrap();
        let contents = DirSnapshot::capture(&cluster.member(1).data_dir()).unwrap();
        cluster.member(1).flag(flag);
        launch_as(&mut cluster, 1, Flavour::Quorate);
        assert_rejects_etcd_peers(&mut cluster, 1, reason).await;
        assert_eq!(contents.losses().unwrap(), []);
    }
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
async fn pending_import_joins_returning_etcd_and_recovers_when_left_behind() {
    let mut cluster = etcd_cluster(3);
    let before = start_and_fill(&mut cluster).await;
    start_pending_import(&mut cluster).await;
    cluster.launch(1).unwrap();
    cluster.member(0).ready().await.unwrap();
    assert!(has_joined_etcd(&cluster, 0));

    // While the mixed member is down, the others form a native cluster.
    for at in [0, 1] {
        cluster.member(at).kill().unwrap();
    }
    for at in [1, 2] {
        launch_as(&mut cluster, at, Flavour::Quorate);
    }
    cluster.member(1).ready().await.unwrap();
    takeover(cluster.member(0), "revert", &[]).await.success().unwrap();
    cluster.launch(0).unwrap();
    assert_recovered(&mut cluster, &before).await;
    assert!(!has_joined_etcd(&cluster, 0));
    cluster.check_hashes_match().await.unwrap();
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
async fn member_that_joined_etcd_is_reverted_while_its_peer_runs() {
    let mut cluster = etcd_cluster(2);
    cluster.launch_first(1).await.unwrap();
    put_many(&cluster, 0, 0, KEYS).await;
    let ids = [cluster.member(0).id().await.unwrap(), cluster.add(1).await.unwrap()].into();
    launch_as(&mut cluster, 1, Flavour::Quorate);
    assert_recovered(&mut cluster, &ids).await;
    cluster.member(1).terminate().await.unwrap();
    let advice = takeover(cluster.member(1), "revert", &[]).await.success().unwrap();
    assert!(advice.contains("for etcd 3.7") && advice.contains("can keep running"), "{advice}");
    launch_as(&mut cluster, 1, Flavour::Upstream);
    cluster.member(1).ready().await.unwrap();
    assert_recovered(&mut cluster, &ids).await;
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
