//! A member must catch up even if its disk can't hold the leader's snapshot beside its own store.

use std::time::Duration;

use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;
use quorate_e2e::wait::{self, Check};

use super::full_disk::put_until_accepted;
use crate::history::start_on_small_disks;

const KEYS: usize = 440;
const FETCHING: &str = "deleting the outdated store";

/// The leader stays the same, and still means to send a snapshot when the member has fetched one.
#[tokio::test]
#[ignore = "needs root, time"]
async fn member_whose_store_leaves_no_space_for_a_snapshot_fetches_one_and_then_follows_the_log() {
    let (mut cluster, _volumes) = leave_member_behind().await;
    cluster.launch(0).unwrap();
    cluster.member(0).running().unwrap().wait_for_log(FETCHING).await.unwrap();
    cluster.members()[1].client().await.unwrap().delete("key 1", None).await.unwrap();
    cluster.common_revision().await.unwrap();
    check_quorum_without_third_member(&mut cluster).await;
}

/// A replacement of the member couldn't commit.
#[tokio::test]
#[ignore = "needs root, time"]
async fn member_whose_store_leaves_no_space_for_a_snapshot_restores_the_quorum() {
    let (mut cluster, _volumes) = leave_member_behind().await;
    cluster.member(2).kill().unwrap();
    cluster.launch(0).unwrap();
    check_quorum_without_third_member(&mut cluster).await;
}

/// The sender's checkpoint keeps each file that a compaction replaces. The receiver has reported a full disk, so the
/// cluster would refuse puts as soon as the sender did the same.
#[tokio::test]
#[ignore = "needs root, time"]
async fn frozen_receiver_of_a_snapshot_neither_fills_the_disk_of_the_sender_nor_fails_a_put() {
    let (mut cluster, _volumes) = leave_member_behind().await;
    cluster.launch(0).unwrap();
    let receiver = cluster.member(0).running().unwrap();
    receiver.wait_for_log(FETCHING).await.unwrap();
    receiver.pause().unwrap();
    let (mut client, value) = (cluster.members()[1].client().await.unwrap(), random_value());
    for key in 0..KEYS {
        client.put(format!("key {key}"), value.clone(), None).await.unwrap();
    }
    cluster.member(0).running().unwrap().resume().unwrap();
    let logs = [1, 2].map(|at| cluster.member(at).running().unwrap().log()).concat();
    assert!(!logs.contains("restarting the member") && logs.contains("gave up a snapshot"), "{logs}");
    check_quorum_without_third_member(&mut cluster).await;
}

fn random_value() -> Vec<u8> {
    rand::random_iter().take(1 << 20).collect()
}

async fn overwrite(cluster: &Cluster, puts: usize) {
    let mut client = cluster.members()[1].client().await.unwrap();
    let value = random_value();
    for key in (0..KEYS).cycle().take(puts) {
        put_until_accepted(&mut client, &format!("key {key}"), &value).await;
    }
}

/// Returns a cluster whose member 0 is down, and needs a snapshot that doesn't fit beside its store.
async fn leave_member_behind() -> (Cluster, Vec<Volume>) {
    let (mut cluster, volumes) = start_on_small_disks().await;
    overwrite(&cluster, KEYS).await;
    cluster.common_revision().await.unwrap();
    cluster.member(0).terminate().await.unwrap();
    // More than the leader keeps for a follower.
    overwrite(&cluster, 700).await;
    cluster.transfer_leadership(1).await.unwrap();
    (cluster, volumes)
}

async fn check_quorum_without_third_member(cluster: &mut Cluster) {
    if cluster.members()[2].is_started() {
        cluster.member(2).kill().unwrap();
    }
    let mut client = cluster.members()[1].client().await.unwrap();
    let delete = async || Ok(Check::from_result(client.delete("key 0", None).await));
    wait::slowly_until("a quorum", Duration::from_secs(120), delete).await.unwrap();
    // On a busy machine, hashing this much data can take longer than the client waits.
    let compare = async || Ok(Check::from_result(cluster.check_hashes_match().await));
    wait::slowly_until("equal hashes", Duration::from_secs(120), compare).await.unwrap();
    let log = cluster.member(0).running().unwrap().log();
    assert!(log.matches(FETCHING).count() == 1 && !log.contains("this member was replaced"), "{log}");
}
