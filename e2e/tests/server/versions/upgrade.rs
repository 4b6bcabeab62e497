//! Tests rolling upgrades from earlier releases, and the rollback. The mixed-version cluster must keep working.

use std::time::Duration;

use etcd_client::{CompactionOptions, DeleteOptions, GetOptions};
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::history::{Dialer, Traffic};
use quorate_e2e::wait::{self, Check};

use crate::cluster::{PREFIX, check_history, wait_for_progress};
use crate::recovery::data_loss::{count_keys, member_ids, wait_for_rejoin};
use crate::recovery::replacement::{KEYS, prepare_cluster, start_and_fill};

const SERVER_90D04AF5: &str = "previous/etcd";
pub(super) const SERVER_CEC0E9D6: &str = "cec0e9d6/etcd";

/// Returns three members of an earlier release that haven't started.
fn earlier_cluster(server: &str) -> Cluster {
    let previous = binaries::from_history(server).unwrap();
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

async fn roll_back(cluster: &mut Cluster, at: usize, server: &str) {
    cluster.member(at).terminate().await.unwrap();
    cluster.member(at).set_binary(&binaries::from_history(server).unwrap());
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
async fn rolling_upgrade_from_90d04af5_and_rollback_stay_linearizable_under_load() {
    upgrade_and_roll_back(SERVER_90D04AF5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs history"]
async fn rolling_upgrade_from_cec0e9d6_and_rollback_stay_linearizable_under_load() {
    upgrade_and_roll_back(SERVER_CEC0E9D6).await;
}

async fn upgrade_and_roll_back(server: &str) {
    let mut cluster = earlier_cluster(server);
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
        roll_back(&mut cluster, at, server).await;
        assert_all_serve(&cluster).await;
        wait_for_progress(&progress, "a rollback").await;
    }
    assert_eq!(member_ids(&cluster).await, before);
    check_history(&cluster, traffic).await;
}

/// An earlier release compacts without updating the index log, which would then revive the deleted keys.
#[tokio::test]
#[ignore = "needs history"]
async fn large_member_has_changes_of_earlier_release_after_rollback_and_upgrade() {
    let keys = async |cluster: &Cluster| {
        let options = GetOptions::new().with_all_keys().with_keys_only();
        let found = cluster.client().await.unwrap().get("", Some(options)).await.unwrap();
        found.kvs().iter().map(|pair| pair.key_str().unwrap().parse().unwrap()).collect::<Vec<u32>>()
    };
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for key in 100..500 {
        client.put(key.to_string(), vec![key as u8; 1 << 20], None).await.unwrap();
    }
    wait_for_index_log(&cluster).await;

    roll_back(&mut cluster, 0, SERVER_CEC0E9D6).await;
    assert_eq!(keys(&cluster).await, Vec::from_iter(100..500));
    let mut client = cluster.client().await.unwrap();
    client.delete("1", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    let revision = client.put("500", "", None).await.unwrap().header().unwrap().revision();
    client.compact(revision, Some(CompactionOptions::new().with_physical())).await.unwrap();

    // The first start writes a new index log, and the second one reads it.
    for _ in 0..2 {
        upgrade(&mut cluster, 0).await;
        assert_eq!(keys(&cluster).await, Vec::from_iter(200..=500));
        wait_for_index_log(&cluster).await;
    }
}

async fn wait_for_index_log(cluster: &Cluster) {
    let dir = cluster.members()[0].data_dir().join("member/store/rows-0");
    let waiting = wait::until("the index log", Duration::from_secs(60), async || {
        let mut files = std::fs::read_dir(&dir).into_iter().flatten().flatten();
        let is_written = files.any(|file| file.metadata().is_ok_and(|file| file.len() > 0));
        Ok(if is_written { Check::Ready(()) } else { Check::Pending("no block".into()) })
    });
    waiting.await.unwrap();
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
    let mut cluster = earlier_cluster(SERVER_90D04AF5);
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
