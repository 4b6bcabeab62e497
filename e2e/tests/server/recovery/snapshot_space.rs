//! A member must catch up even if its disk can't hold the leader's snapshot beside its own store.

use super::full_disk::put_until_accepted;
use crate::history::{start_on_small_disks, wait_until_all_vote_and_are_current};

const KEYS: usize = 440;

#[tokio::test]
#[ignore = "needs root, time"]
async fn member_whose_store_leaves_no_space_for_a_snapshot_is_replaced_and_catches_up() {
    let (mut cluster, _volumes) = start_on_small_disks().await;
    let mut client = cluster.members()[1].client().await.unwrap();
    let value = Vec::from_iter(rand::random_iter().take(1 << 20));
    for key in 0..KEYS {
        put_until_accepted(&mut client, &format!("key {key}"), &value).await;
    }
    cluster.check_hashes_match().await.unwrap();
    cluster.member(0).terminate().await.unwrap();
    // More than the leader keeps for a follower.
    for key in (0..KEYS).cycle().take(700) {
        put_until_accepted(&mut client, &format!("key {key}"), &value).await;
    }
    cluster.launch(0).unwrap();
    wait_until_all_vote_and_are_current(&cluster).await;
    let log = cluster.member(0).running().unwrap().log();
    assert!(
        log.contains("no space left for the leader's snapshot") && log.contains("this member was replaced"),
        "{log}"
    );
    cluster.check_hashes_match().await.unwrap();
}
