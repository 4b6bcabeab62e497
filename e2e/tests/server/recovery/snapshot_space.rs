//! A member must catch up even if its disk can't hold the leader's snapshot beside its own store.

use std::time::Duration;

use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};

use super::full_disk::put_until_accepted;
use crate::history::start_on_small_disks;

const KEYS: usize = 440;

/// A second member is down, so a replacement couldn't commit.
#[tokio::test]
#[ignore = "needs root, time"]
async fn member_whose_store_leaves_no_space_for_a_snapshot_catches_up_and_restores_the_quorum() {
    let (mut cluster, _volumes) = start_on_small_disks().await;
    let mut client = cluster.members()[1].client().await.unwrap();
    let value = Vec::from_iter(rand::random_iter().take(1 << 20));
    for key in 0..KEYS {
        put_until_accepted(&mut client, &format!("key {key}"), &value).await;
    }
    cluster.check_hashes_match().await.unwrap();
    let member_id =
        async |cluster: &Cluster| cluster.members()[0].status().await.unwrap().header().unwrap().member_id();
    let before = member_id(&cluster).await;
    cluster.member(0).terminate().await.unwrap();
    // More than the leader keeps for a follower.
    for key in (0..KEYS).cycle().take(700) {
        put_until_accepted(&mut client, &format!("key {key}"), &value).await;
    }
    cluster.member(2).terminate().await.unwrap();
    cluster.launch(0).unwrap();
    wait::slowly_until("a quorum", Duration::from_secs(120), async || {
        let deleted = client.delete("key 0", None).await;
        Ok(deleted.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(())))
    })
    .await
    .unwrap();
    cluster.check_hashes_match().await.unwrap();
    assert_eq!(member_id(&cluster).await, before);
    let log = cluster.member(0).running().unwrap().log();
    assert!(log.contains("deleting the outdated store"), "{log}");
}
