//! A member must catch up even if its disk can't hold the leader's snapshot beside its own store.

use std::time::Duration;

use etcd_client::{CompactionOptions, DeleteOptions};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;
use quorate_e2e::wait::{self, Check};

use super::full_disk::put_until_accepted;
use crate::history::start_on_small_disks;

const KEYS: usize = 440;
const FETCHING: &str = "deleting the outdated store";
const DISK_FULL: &str = "no space left on the disk of this member";
const TIMEOUT: Duration = Duration::from_secs(120);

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

/// The sender's checkpoint keeps each file that a compaction replaces.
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

/// The receiver has reported a full disk, so the cluster refuses puts as soon as the sender does the same. That is
/// earlier than a sender would otherwise give up its checkpoint.
#[tokio::test]
#[ignore = "needs root, time"]
async fn snapshot_for_a_member_with_a_full_disk_is_given_up_before_a_put_fails() {
    const LOW_SPACE_BYTES: u64 = 110 << 20;
    let (mut cluster, volumes) = leave_member_behind().await;
    volumes[0].fill_except(LOW_SPACE_BYTES).unwrap();
    cluster.launch(0).unwrap();
    let receiver = cluster.member(0).running().unwrap();
    receiver.wait_for_log(DISK_FULL).await.unwrap();
    receiver.wait_for_log(FETCHING).await.unwrap();
    let is_sending = |at: &usize| {
        let files = volumes[*at].path().join("data/member").read_dir().unwrap();
        files.flatten().any(|file| file.file_name().to_string_lossy().starts_with("outgoing-sent"))
    };
    let find_sender = async || Ok(Check::from_result([1, 2].into_iter().find(is_sending).ok_or("none")));
    let sender = wait::until("a transfer", TIMEOUT, find_sender).await.unwrap();
    cluster.member(0).running().unwrap().pause().unwrap();

    // Afterwards, only the checkpoint has the store's former files.
    let mut client = cluster.members()[sender].client().await.unwrap();
    let deleted = client.delete("key", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    client.compact(deleted.header().unwrap().revision(), Some(CompactionOptions::new().with_physical())).await.unwrap();
    client.defragment().await.unwrap();
    let reports = |cluster: &mut Cluster| cluster.member(sender).running().unwrap().log().matches(DISK_FULL).count();
    let earlier_reports = reports(&mut cluster);
    volumes[sender].fill_except(LOW_SPACE_BYTES).unwrap();
    let is_full = async || Ok(Check::from_result((reports(&mut cluster) > earlier_reports).then_some(()).ok_or("no")));
    wait::until("the sender's full disk", TIMEOUT, is_full).await.unwrap();
    for _ in 0..10 {
        cluster.members()[3 - sender].client().await.unwrap().put("key", random_value(), None).await.unwrap();
    }
    cluster.member(sender).running().unwrap().wait_for_log("gave up a snapshot").await.unwrap();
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
    wait::slowly_until("a quorum", TIMEOUT, delete).await.unwrap();
    // On a busy machine, hashing this much data can take longer than the client waits.
    let compare = async || Ok(Check::from_result(cluster.check_hashes_match().await));
    wait::slowly_until("equal hashes", TIMEOUT, compare).await.unwrap();
    let log = cluster.member(0).running().unwrap().log();
    assert!(log.matches(FETCHING).count() == 1 && !log.contains("this member was replaced"), "{log}");
}
