//! Tests a rolling upgrade from the previous release. The mixed-version cluster must keep working.

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::history::{Dial, Traffic};

use crate::cluster::{PREFIX, judge, more_calls};
use crate::recovery::damage::{comes_back_as_new, count, ids};
use crate::recovery::repairs::{KEYS, fill, three};

/// Returns three members of the previous release that haven't started.
fn of_previous_release() -> Cluster {
    let previous = binaries::from_history("previous/etcd").unwrap();
    let mut cluster = three();
    (0..3).for_each(|at| cluster.member(at).set_program(&previous));
    cluster
}

async fn upgrade(cluster: &mut Cluster, at: usize) {
    cluster.member(at).terminate().await.unwrap();
    cluster.member(at).set_flavour(Flavour::Quorate);
    cluster.launch(at).unwrap();
    cluster.member(at).ready().await.unwrap();
}

/// Writes and renews a lease through each member, and reads each write through all members.
async fn every_member_serves(cluster: &Cluster) {
    for writer in cluster.members() {
        let mut client = writer.client().await.unwrap();
        let lease = client.lease_grant(60, None).await.unwrap().id();
        // This call renews the lease once, and fails if the leader doesn't know it.
        client.lease_keep_alive(lease).await.unwrap();
        client.put("latest", lease.to_string(), None).await.unwrap();
        for reader in cluster.members() {
            let found = reader.client().await.unwrap().get("latest", None).await.unwrap();
            assert_eq!(found.kvs()[0].value_str().unwrap(), lease.to_string(), "{} reads an old value", reader.name());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs history"]
async fn rolling_upgrade_stays_linearizable_under_load() {
    let mut cluster = of_previous_release();
    cluster.launch_all().await.unwrap();
    let before = ids(&cluster).await;
    let traffic = Traffic::start_light(Dial::from(&cluster.endpoints()), PREFIX, 6, 12, rand::random());
    let progress = traffic.progress();
    more_calls(&progress, "the start").await;
    for at in 0..3 {
        upgrade(&mut cluster, at).await;
        // Member 2 is upgraded last, so this covers a leader of each release.
        for leader in [at, 2] {
            cluster.lead(leader).await.unwrap();
            every_member_serves(&cluster).await;
            more_calls(&progress, "a change of the leader").await;
        }
    }
    assert_eq!(ids(&cluster).await, before);
    judge(&cluster, traffic).await;
}

#[tokio::test]
#[ignore = "needs history"]
async fn old_release_leader_replaces_upgraded_member_after_wal_loss() {
    replace_in_a_mixed_cluster(2).await;
}

#[tokio::test]
#[ignore = "needs history"]
async fn upgraded_leader_replaces_old_release_member_after_wal_loss() {
    replace_in_a_mixed_cluster(0).await;
}

/// Upgrades one member. Then member 2 loses its WAL while member 0 leads.
async fn replace_in_a_mixed_cluster(upgraded: usize) {
    let mut cluster = of_previous_release();
    let before = fill(&mut cluster).await;
    upgrade(&mut cluster, upgraded).await;
    cluster.lead(0).await.unwrap();
    cluster.member(2).terminate().await.unwrap();
    std::fs::remove_dir_all(cluster.members()[2].data_dir().join("member/wal")).unwrap();
    cluster.launch(2).unwrap();
    comes_back_as_new(&mut cluster, 2, &before).await;
    assert_eq!(count(&mut cluster.members()[2].client().await.unwrap()).await, i64::from(KEYS));
    every_member_serves(&cluster).await;
}
