//! Tests member removal: a removed member must not disrupt the cluster, and a removal must not cause quorum loss.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::GetOptions;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

use crate::cluster::latency::{SLOW_BYTES_PER_SECOND, start_with_slow_joiner};
use crate::recovery::data_loss::{failure_log, put_many, wait_for_promotion};
use crate::recovery::fatal_errors::assert_reason;
use crate::recovery::full_disk::put_until_accepted;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// `--force-new-cluster` on a partitioned member removes the other two, which still form a quorum of the old
/// membership. They must exit when the partition heals. Raft alone would allow a split brain, with a leader on each
/// side.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_removed_by_force_new_cluster_exit_when_partition_heals() {
    force_new_cluster_in_partition(0).await;
}

/// A member restarted with `--force-new-cluster` must not follow the old cluster's leader, which it has removed. With
/// Raft alone it would, because that leader has a higher term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_leader_exits_despite_higher_term() {
    force_new_cluster_in_partition(2).await;
}

/// Partitions member 0 and restarts it with `--force-new-cluster`. The other two run until their term is at least
/// `terms_ahead` higher, and must exit when the partition heals.
async fn force_new_cluster_in_partition(terms_ahead: u64) {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).prepare().unwrap();
    let link = cluster.link(0).await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.transfer_leadership(1).await.unwrap();
    put(&cluster.members()[0], "before").await;
    cluster.member(0).terminate().await.unwrap();
    link.cut();
    put(&cluster.members()[1], "majority 1").await;

    // The link only cuts inbound connections to member 0. Pause the others, so that it can't reach them at startup.
    for at in [1, 2] {
        cluster.member(at).running().unwrap().pause().unwrap();
    }
    cluster.member(0).flag("--force-new-cluster");
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    put(&cluster.members()[0], "minority 1").await;
    for at in [1, 2] {
        cluster.member(at).running().unwrap().resume().unwrap();
    }
    let term = cluster.members()[0].status().await.unwrap().raft_term();
    move_leader_until(&cluster.members()[1..], term + terms_ahead).await;
    put(&cluster.members()[1], "majority 2").await;

    link.heal();
    for at in [1, 2] {
        let removed = cluster.member(at).running().unwrap();
        let status = removed.wait_for_exit().await.unwrap();
        assert!(removed.log().contains("permanently removed"), "{status}\n{}", removed.log());
        if Flavour::under_test() == Flavour::Quorate {
            // They have the only copies of two writes, so a restart must not report success either.
            assert!(!status.success() && !removed.log().contains("must be removed"), "{status}\n{}", removed.log());
            cluster.launch(at).unwrap();
            assert_reason(&failure_log(&mut cluster, at).await, "may have acknowledged writes that the cluster lacks");
        }
    }
    let mut client = cluster.members()[0].client().await.unwrap();
    client.put("minority 2", "", None).await.unwrap();
    let found = client.get("", Some(GetOptions::new().with_all_keys())).await.unwrap();
    let keys: Vec<&str> = found.kvs().iter().map(|pair| pair.key_str().unwrap()).collect();
    assert_eq!(keys, ["before", "minority 1", "minority 2"]);
}

/// Transfers leadership between two members until the leader's term is at least `term`.
async fn move_leader_until(pair: &[Member], term: u64) {
    wait::until(&format!("a leader of term {term}"), WAIT_TIMEOUT, async || {
        for (member, other) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
            let status = member.status().await?;
            if status.leader() != member.id().await? {
                continue;
            }
            if status.raft_term() >= term {
                return Ok(Check::Ready(()));
            }
            let moved = member.client().await?.move_leader(other.id().await?).await;
            return Ok(Check::Pending(format!("{moved:?}")));
        }
        Ok(Check::Pending("no leader".to_owned()))
    })
    .await
    .unwrap();
}

async fn put(member: &Member, key: &str) {
    put_until_accepted(&mut member.client().await.unwrap(), key, b"").await;
}

#[tokio::test]
async fn only_one_of_concurrent_removals_of_leader_succeeds() {
    let cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let id = cluster.members()[leader].id().await.unwrap();
    let client = cluster.members()[(leader + 1) % 3].client().await.unwrap();
    let successes = wait::until("a removal that passes the strict check", WAIT_TIMEOUT, async || {
        let results = futures::future::join_all((0..4).map(async |_| client.clone().member_remove(id).await)).await;
        let successes = results.iter().flatten().count();
        Ok(if successes > 0 { Check::Ready(successes) } else { Check::Pending(format!("{results:?}")) })
    });
    assert_eq!(successes.await.unwrap(), 1);
}

/// Of three voters, one is dead. A fourth member is still catching up and can't vote yet. Removing the healthy follower
/// must be rejected: only the leader and the dead member would remain as voters, with no quorum to promote the fourth.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn removal_quorum_check_excludes_member_awaiting_promotion() {
    let (mut cluster, leader, link) = start_with_slow_joiner().await;
    let (dead, alive) = ((leader + 1) % 3, (leader + 2) % 3);
    let (dead_id, alive_id) =
        (cluster.members()[dead].id().await.unwrap(), cluster.members()[alive].id().await.unwrap());
    cluster.member(dead).kill().unwrap();
    // Wait about 7 s, measured by the bytes sent over the throttled link to the new member. By then the leader
    // considers the new member healthy, which takes 5 s, and has noticed that the killed member is down.
    wait::until("seven seconds of catching up", WAIT_TIMEOUT, async || {
        let bytes = link.forwarded_bytes();
        Ok(if bytes > 7 * SLOW_BYTES_PER_SECOND { Check::Ready(()) } else { Check::Pending(format!("{bytes} bytes")) })
    })
    .await
    .unwrap();

    let mut client = cluster.members()[leader].client().await.unwrap();
    let refusal = client.member_remove(alive_id).await.unwrap_err().to_string();
    assert!(refusal.contains("unhealthy cluster"), "{refusal}");
    put_many(&cluster, leader, 0, 3).await;

    link.throttle(None);
    cluster.member(3).ready().await.unwrap();
    wait_for_promotion(&mut cluster, 3, &BTreeSet::new()).await;
    client.member_remove(dead_id).await.unwrap();
    put_many(&cluster, 3, 3, 3).await;
}
