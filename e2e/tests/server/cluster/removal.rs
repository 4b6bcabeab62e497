//! A removed member has no say any more, and no removal may cost the cluster its quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::GetOptions;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Look};

use crate::cluster::distance::{SLOW_BYTES_PER_SECOND, with_a_slow_newcomer};
use crate::recovery::damage::{put_many, until_vote};
use crate::recovery::full_disk::put_until_accepted;

const LIMIT: Duration = Duration::from_secs(30);

/// Raft alone would let both leaders continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_a_forced_one_has_removed_stop_when_they_reach_it() {
    force_the_minority(0).await;
}

/// Raft alone would make the forced member follow the leader of the later term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leader_with_a_later_term_stops_too() {
    force_the_minority(2).await;
}

/// Cuts member 0 off and makes it a cluster of its own. The other two continue, until their term is at least so far ahead.
async fn force_the_minority(terms_ahead: u64) {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).prepare().unwrap();
    let link = cluster.link(0).await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.lead(1).await.unwrap();
    put(&cluster.members()[0], "before").await;
    cluster.member(0).terminate().await.unwrap();
    link.cut();
    put(&cluster.members()[1], "majority 1").await;

    // The link cuts only the connections to member 0. The others must not answer it while it starts.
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

    link.mend();
    for at in [1, 2] {
        let removed = cluster.member(at).running().unwrap();
        let status = removed.end().await.unwrap();
        assert!(status.success() && removed.log().contains("permanently removed"), "{status}\n{}", removed.log());
    }
    let mut client = cluster.members()[0].client().await.unwrap();
    client.put("minority 2", "", None).await.unwrap();
    let found = client.get("", Some(GetOptions::new().with_all_keys())).await.unwrap();
    let keys: Vec<&str> = found.kvs().iter().map(|pair| pair.key_str().unwrap()).collect();
    assert_eq!(keys, ["before", "minority 1", "minority 2"]);
}

/// Moves the leadership between two members until one of them leads in this term or a later one.
async fn move_leader_until(pair: &[Member], term: u64) {
    wait::until(&format!("a leader of term {term}"), LIMIT, async || {
        for (member, other) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
            let status = member.status().await?;
            if status.leader() != member.id().await? {
                continue;
            }
            if status.raft_term() >= term {
                return Ok(Look::Yes(()));
            }
            let moved = member.client().await?.move_leader(other.id().await?).await;
            return Ok(Look::NotYet(format!("{moved:?}")));
        }
        Ok(Look::NotYet("no leader".to_owned()))
    })
    .await
    .unwrap();
}

async fn put(member: &Member, key: &str) {
    put_until_accepted(&mut member.client().await.unwrap(), key, b"").await;
}

/// The leader and the dead member would be the only voters, and the new member couldn't get its vote without a quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn a_removal_does_not_count_on_a_member_that_waits_for_its_vote() {
    let (mut cluster, leader, link) = with_a_slow_newcomer().await;
    let (dead, alive) = ((leader + 1) % 3, (leader + 2) % 3);
    let (dead_id, alive_id) =
        (cluster.members()[dead].id().await.unwrap(), cluster.members()[alive].id().await.unwrap());
    cluster.member(dead).kill().unwrap();
    // A member counts as healthy when it has answered for five seconds. By then, the leader has missed the dead one too.
    wait::until("seven seconds of catching up", LIMIT, async || {
        let bytes = link.carried_bytes();
        Ok(if bytes > 7 * SLOW_BYTES_PER_SECOND { Look::Yes(()) } else { Look::NotYet(format!("{bytes} bytes")) })
    })
    .await
    .unwrap();

    let mut client = cluster.members()[leader].client().await.unwrap();
    let refusal = client.member_remove(alive_id).await.unwrap_err().to_string();
    assert!(refusal.contains("unhealthy cluster"), "{refusal}");
    put_many(&cluster, leader, 0, 3).await;

    link.throttle(None);
    cluster.member(3).ready().await.unwrap();
    until_vote(&mut cluster, 3, &BTreeSet::new()).await;
    client.member_remove(dead_id).await.unwrap();
    put_many(&cluster, 3, 3, 3).await;
}
