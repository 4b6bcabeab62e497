//! Tests clusters on slow networks. They must keep their leader, serve every request, and promote new members to
//! voters.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::{EventType, PutOptions, WatchOptions};
use futures::future::join_all;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::link::Link;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

use crate::recovery::data_loss::{put_many, wait_for_promotion};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Bandwidth of the throttled link to a joining member. It is so low that the member needs 40 s to catch up on the 8 MB
/// that [`start_with_slow_joiner`] writes.
pub const SLOW_BYTES_PER_SECOND: u64 = 200_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_stable_at_130_ms_rtt_with_default_flags() {
    assert_stable(130, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn cluster_is_stable_at_300_ms_rtt_with_default_flags() {
    assert_stable(300, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn cluster_is_stable_at_300_ms_rtt_with_tuned_flags() {
    assert_stable(300, &["--heartbeat-interval=300", "--election-timeout=3000"]).await;
}

async fn assert_stable(round_trip_ms: u64, flags: &[&str]) {
    let builder = flags.iter().fold(Cluster::builder(Flavour::under_test(), 3), |builder, flag| builder.flag(*flag));
    let mut cluster = builder.prepare().unwrap();
    let links = cluster.link_all().await.unwrap();
    links.iter().for_each(|link| link.delay(Duration::from_millis(round_trip_ms / 2)));
    cluster.launch_all().await.unwrap();
    let leader = &cluster.members()[cluster.leader().await.unwrap()];
    let term = leader.status().await.unwrap().raft_term();

    join_all(cluster.members().iter().map(assert_serves)).await;
    idle_until_lease_expires(leader).await;
    join_all(cluster.members().iter().map(assert_serves)).await;
    for member in cluster.members() {
        assert_eq!(member.status().await.unwrap().raft_term(), term, "{} has seen an election", member.name());
    }
}

async fn assert_serves(member: &Member) {
    const TTL_SECONDS: i64 = 60;
    let mut client = member.client().await.unwrap();
    let lease = client.lease_grant(TTL_SECONDS, None).await.unwrap().id();
    client.put(member.name(), lease.to_string(), None).await.unwrap();
    let found = client.get(member.name(), None).await.unwrap();
    assert_eq!(found.kvs()[0].value_str().unwrap(), lease.to_string());
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await.unwrap();
    keeper.keep_alive().await.unwrap();
    let renewed = tokio::time::timeout(WAIT_TIMEOUT, renewals.message()).await.unwrap().unwrap().unwrap();
    assert_eq!(renewed.ttl(), TTL_SECONDS);
}

/// Leaves the cluster idle for longer than an election timeout, by waiting for a 4 s lease to expire. This tests
/// whether heartbeats alone prevent elections, because under load replication messages would do so too.
async fn idle_until_lease_expires(member: &Member) {
    let mut client = member.client().await.unwrap();
    let lease = client.lease_grant(4, None).await.unwrap().id();
    let put = client.put("leased", "", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    let later = WatchOptions::new().with_start_revision(put.header().unwrap().revision() + 1);
    let mut watch = client.watch("leased", Some(later)).await.unwrap();
    let expiry = async {
        loop {
            if let Some(event) = watch.message().await.unwrap().unwrap().events().first() {
                return event.event_type();
            }
        }
    };
    assert_eq!(tokio::time::timeout(WAIT_TIMEOUT, expiry).await.unwrap(), EventType::Delete);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_is_promoted_to_voter_at_130_ms_rtt() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).prepare().unwrap();
    let link = cluster.link(2).await.unwrap();
    link.delay(Duration::from_millis(65));
    cluster.launch_first(2).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    cluster.add(2).await.unwrap();
    cluster.launch(2).unwrap();
    cluster.member(2).ready().await.unwrap();
    wait_for_promotion(&mut cluster, 2, &BTreeSet::new()).await;

    cluster.member(1 - leader).kill().unwrap();
    put_many(&cluster, leader, 0, 3).await;
    put_many(&cluster, 2, 3, 3).await;
}

/// Starts three members and adds a fourth that is still catching up over a throttled link. Returns the cluster, the
/// leader's index and the link.
pub async fn start_with_slow_joiner() -> (Cluster, usize, Link) {
    let mut cluster = Cluster::builder(Flavour::Quorate, 4).prepare().unwrap();
    let link = cluster.link(3).await.unwrap();
    link.throttle(Some(SLOW_BYTES_PER_SECOND));
    cluster.launch_first(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut client = cluster.members()[leader].client().await.unwrap();
    // Random values can't be compressed.
    let value: Vec<u8> = rand::random_iter().take(100_000).collect();
    for key in 0..80 {
        client.put(format!("large {key}"), value.clone(), None).await.unwrap();
    }
    cluster.add(3).await.unwrap();
    cluster.launch(3).unwrap();
    (cluster, leader, link)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn member_awaiting_promotion_shows_in_metrics_and_log() {
    let (mut cluster, leader, link) = start_with_slow_joiner().await;
    // The joiner serves clients only once it has caught up, so a check of its own state would race with its promotion.
    for member in &cluster.members()[..3] {
        wait_for_waiting_voters(member, 1).await;
    }
    cluster.member(leader).running().unwrap().wait_for_log("a member waits for its vote").await.unwrap();

    link.throttle(None);
    for member in cluster.members() {
        wait_for_waiting_voters(member, 0).await;
    }
    let status = cluster.members()[3].status().await.unwrap();
    assert!(status.errors().is_empty(), "{status:?}");
}

async fn wait_for_waiting_voters(member: &Member, count: usize) {
    wait::until(&format!("{count} waiting voters in the metrics of {}", member.name()), WAIT_TIMEOUT, async || {
        let metrics = match member.get("/metrics").await {
            Ok((_, metrics)) => metrics,
            Err(error) => return Ok(Check::Pending(error.to_string())),
        };
        let gauge = metrics.lines().find_map(|line| line.strip_prefix("quorate_server_waiting_voters "));
        Ok(if gauge == Some(&count.to_string()) { Check::Ready(()) } else { Check::Pending(format!("{gauge:?}")) })
    })
    .await
    .unwrap();
}
