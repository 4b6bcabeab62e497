//! A member must catch up even if its disk can't hold the leader's snapshot beside its own store.

use std::time::Duration;

use quorate_e2e::wait::{self, Check};

use super::full_disk::put_until_accepted;
use crate::history::start_on_small_disks;

const KEYS: usize = 440;
/// Includes the grace period of a minute.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(240);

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
    let revision = client.put("last", "", None).await.unwrap().header().unwrap().revision();
    cluster.launch(0).unwrap();

    wait::slowly_until("a voter with all data", CATCH_UP_TIMEOUT, async || {
        let Ok(status) = cluster.members()[0].status().await else { return Ok(Check::Pending("no status".into())) };
        let is_done = status.header().unwrap().revision() == revision && !status.is_learner();
        Ok(if is_done { Check::Ready(()) } else { Check::Pending(format!("{status:?}")) })
    })
    .await
    .unwrap();
    let log = cluster.member(0).running().unwrap().log();
    assert!(log.contains("no space left for the leader's snapshot") && log.contains("this member was replaced"), "{log}");
    cluster.check_hashes_match().await.unwrap();
}
