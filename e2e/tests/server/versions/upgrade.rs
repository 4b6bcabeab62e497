//! Tests rolling upgrades from the previous release, and the rollback. The mixed-version cluster must keep working.

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::history::{Dialer, Traffic};

use crate::cluster::{PREFIX, check_history, wait_for_progress};
use crate::recovery::data_loss::{count_keys, member_ids, wait_for_rejoin};
use crate::recovery::replacement::{KEYS, prepare_cluster, start_and_fill};
use crate::tenants::quotas::Etcdctl;

/// Returns three members of the previous release that haven't started.
fn previous_cluster() -> Cluster {
    let previous = binaries::previous("etcd").unwrap();
    let mut cluster = prepare_cluster();
    (0..3).for_each(|at| cluster.member(at).set_binary(&previous));
    cluster
}

async fn upgrade(cluster: &mut Cluster, at: usize) {
    cluster.member(at).terminate().await.unwrap();
    cluster.member(at).set_flavour(Flavour::Quorate);
    cluster.launch(at).unwrap();
    cluster.member(at).ready().await.unwrap();
}

async fn roll_back(cluster: &mut Cluster, at: usize) {
    cluster.member(at).terminate().await.unwrap();
    cluster.member(at).set_binary(&binaries::previous("etcd").unwrap());
    cluster.launch(at).unwrap();
    cluster.member(at).ready().await.unwrap();
}

/// Writes and renews a lease through each member, and reads each write through all members.
async fn assert_all_serve(cluster: &Cluster) {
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
async fn rolling_upgrade_and_rollback_stay_linearizable_under_load() {
    let mut cluster = previous_cluster();
    cluster.launch_all().await.unwrap();
    let before = member_ids(&cluster).await;
    let traffic = Traffic::start_light(Dialer::from(&cluster.endpoints()), PREFIX, 6, 12, rand::random());
    let progress = traffic.progress();
    wait_for_progress(&progress, "the start").await;
    for at in 0..3 {
        upgrade(&mut cluster, at).await;
        // Test with a leader of each release: first the member that was just upgraded, then member 2, which runs the
        // old release until the last round.
        for leader in [at, 2] {
            cluster.transfer_leadership(leader).await.unwrap();
            assert_all_serve(&cluster).await;
            wait_for_progress(&progress, "a change of the leader").await;
        }
    }
    for at in 0..3 {
        roll_back(&mut cluster, at).await;
        assert_all_serve(&cluster).await;
        wait_for_progress(&progress, "a rollback").await;
    }
    assert_eq!(member_ids(&cluster).await, before);
    check_history(&cluster, traffic).await;
}

#[tokio::test]
#[ignore = "needs history"]
async fn members_of_both_releases_edit_rules_under_either_leader() {
    let mut cluster = previous_cluster();
    cluster.launch_all().await.unwrap();
    upgrade(&mut cluster, 0).await;
    for leader in [0, 1] {
        cluster.transfer_leadership(leader).await.unwrap();
        for (at, maximum) in ["keys", "bytes", "history-bytes"].into_iter().enumerate() {
            Etcdctl::new(&cluster, at).ok(&format!("quota set {leader} --max-{maximum} 9")).await;
        }
    }
    for at in 0..3 {
        let list = Etcdctl::new(&cluster, at).ok("quota list").await;
        assert!(list.lines().count() == 3 && !list.contains("none"), "{list}");
    }
    cluster.check_hashes_match().await.unwrap();
}

#[tokio::test]
#[ignore = "needs history"]
async fn old_release_leader_replaces_upgraded_member_after_wal_loss() {
    replace_in_mixed_cluster(2).await;
}

#[tokio::test]
#[ignore = "needs history"]
async fn upgraded_leader_replaces_old_release_member_after_wal_loss() {
    replace_in_mixed_cluster(0).await;
}

/// Upgrades one member. Then member 2 loses its WAL while member 0 leads.
async fn replace_in_mixed_cluster(upgraded: usize) {
    let mut cluster = previous_cluster();
    let before = start_and_fill(&mut cluster).await;
    upgrade(&mut cluster, upgraded).await;
    cluster.transfer_leadership(0).await.unwrap();
    cluster.member(2).terminate().await.unwrap();
    std::fs::remove_dir_all(cluster.members()[2].data_dir().join("member/wal")).unwrap();
    cluster.launch(2).unwrap();
    wait_for_rejoin(&mut cluster, 2, &before).await;
    assert_eq!(count_keys(&mut cluster.members()[2].client().await.unwrap()).await, i64::from(KEYS));
    assert_all_serve(&cluster).await;
}
