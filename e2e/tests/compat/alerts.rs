//! Evaluates etcd's alerting rules and dashboard queries with promtool. Each fault must fire exactly the expected
//! alerts.
//!
//! A test runs in rounds: it sends some requests and scrapes the metrics. promtool treats each round as 30 s.

use std::process::Command;
use std::time::Duration;

use etcd_client::{Client, CompactionOptions, Compare, CompareOp, GetOptions, LeaseGrantOptions, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::prometheus::Scrapes;
use quorate_e2e::cluster::{Builder, Cluster};
use quorate_e2e::environment::link::Link;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of metric scrapes after which any alert except `etcdMembersDown` can have fired. promtool treats scrapes as
/// 30 s apart.
const ROUNDS: usize = 34;
/// Number of metric scrapes, each counted as 30 s, after which the alert `etcdMembersDown` fires.
const DOWN_ROUNDS: usize = 44;
/// strace option that delays every fsync. `etcdHighFsyncDurations` fires above 500 ms.
const SLOW_SYNC: &str = "--inject=fsync,fdatasync:delay_enter=600ms";
const MIB: usize = 1 << 20;

const DOWN: (&str, &str) = ("etcdMembersDown", "warning");
const INSUFFICIENT: (&str, &str) = ("etcdInsufficientMembers", "critical");
const NO_LEADER: (&str, &str) = ("etcdNoLeader", "critical");
const LEADER_CHANGES: (&str, &str) = ("etcdHighNumberOfLeaderChanges", "warning");
const SOME_FAILED: (&str, &str) = ("etcdHighNumberOfFailedGRPCRequests", "warning");
const MANY_FAILED: (&str, &str) = ("etcdHighNumberOfFailedGRPCRequests", "critical");
const SLOW_REQUESTS: (&str, &str) = ("etcdGRPCRequestsSlow", "critical");
const SLOW_PEERS: (&str, &str) = ("etcdMemberCommunicationSlow", "warning");
const FAILED_PROPOSALS: (&str, &str) = ("etcdHighNumberOfFailedProposals", "warning");
const SLOW_FSYNC: (&str, &str) = ("etcdHighFsyncDurations", "warning");
const VERY_SLOW_FSYNC: (&str, &str) = ("etcdHighFsyncDurations", "critical");
const SLOW_COMMIT: (&str, &str) = ("etcdHighCommitDurations", "warning");
const LOW_SPACE: (&str, &str) = ("etcdDatabaseQuotaLowSpace", "critical");
const GROWTH: (&str, &str) = ("etcdExcessiveDatabaseGrowth", "warning");
const FRAGMENTED: (&str, &str) = ("etcdDatabaseHighFragmentationRatio", "warning");

/// Returns a builder for a cluster that exports gRPC latency histograms.
fn cluster_builder(size: usize) -> Builder {
    Cluster::builder(Flavour::under_test(), size).flag("--metrics=extensive")
}

/// Sends a typical mix of requests.
async fn run_workload(client: &mut Client) {
    for number in 0..10 {
        let key = format!("key {number}");
        client.put(key.clone(), "value", None).await.unwrap();
        client.get(key.clone(), None).await.unwrap();
        let is_new = Compare::version(key.clone(), CompareOp::Equal, 0);
        client.txn(Txn::new().when([is_new]).and_then([TxnOp::put(key, "value", None)])).await.unwrap();
    }
    client.get("key", Some(GetOptions::new().with_prefix())).await.unwrap();
    client.delete("key 0", None).await.unwrap();
    let lease = client.lease_grant(60, None).await.unwrap().id();
    client.lease_revoke(lease).await.unwrap();
}

async fn fill(client: &mut Client, name: &str, count: usize, size: usize) {
    for number in 0..count {
        client.put(format!("{name} {number:04}"), vec![0; size], None).await.unwrap();
    }
}

/// Scrapes for `rounds` rounds without sending requests.
async fn idle(scrapes: &mut Scrapes, rounds: usize) {
    for _ in 0..rounds {
        scrapes.scrape().await;
    }
}

#[tokio::test]
#[ignore = "needs tools"]
async fn healthy_cluster_fires_no_alert_and_fills_all_dashboard_panels() {
    let cluster = cluster_builder(3).start().await.unwrap();
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    let mut client = cluster.client().await.unwrap();
    let _watch = client.watch("key", None).await.unwrap();
    let lease = client.lease_grant(60, None).await.unwrap().id();
    let (mut keeper, _renewals) = client.lease_keep_alive(lease).await.unwrap();
    for _ in 0..DOWN_ROUNDS {
        run_workload(&mut client).await;
        keeper.keep_alive().await.unwrap();
        scrapes.scrape().await;
    }
    scrapes.check_alerts(&[]).await.unwrap();
    scrapes.check_queries().await.unwrap();
}

#[tokio::test]
#[ignore = "needs tools"]
async fn alert_fires_when_member_is_down_for_20_minutes() {
    let mut cluster = cluster_builder(3).start().await.unwrap();
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    let follower = (cluster.leader().await.unwrap() + 1) % 3;
    idle(&mut scrapes, 4).await;
    cluster.member(follower).kill().unwrap();
    idle(&mut scrapes, DOWN_ROUNDS / 2).await;
    scrapes.check_alerts(&[]).await.unwrap();
    idle(&mut scrapes, DOWN_ROUNDS / 2).await;
    scrapes.check_alerts(&[DOWN]).await.unwrap();
    assert!(scrapes.check_alerts(&[]).await.is_err(), "promtool must fail on an unexpected alert");
    assert!(scrapes.check_alerts(&[DOWN, NO_LEADER]).await.is_err(), "promtool must fail on a missing alert");
}

/// Scrapes until the member reports that it has no leader.
async fn wait_for_no_leader(scrapes: &mut Scrapes, member: &str) {
    wait::until("a member without a leader", WAIT_TIMEOUT, async || {
        scrapes.scrape().await;
        let leaders = scrapes.latest(member, "etcd_server_has_leader");
        Ok(if leaders == Some(0.0) { Check::Ready(()) } else { Check::Pending(format!("{leaders:?}")) })
    })
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "needs tools"]
async fn alerts_fire_on_quorum_loss_and_failed_proposals() {
    let mut cluster =
        cluster_builder(3).flag("--heartbeat-interval=20").flag("--election-timeout=200").start().await.unwrap();
    let mut clients = Vec::new();
    for _ in 0..20 {
        // The clients have no timeout, so that the requests time out on the server.
        clients.push(Client::connect(&[cluster.members()[0].endpoint()], None).await.unwrap());
    }
    for at in [1, 2] {
        cluster.member(at).kill().unwrap();
    }
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    wait_for_no_leader(&mut scrapes, "m0").await;
    let mut early = Scrapes::new(&cluster).unwrap();
    idle(&mut early, 10).await;
    early.check_alerts(&[INSUFFICIENT, NO_LEADER]).await.unwrap();

    // The alert needs more than 5 failed proposals per second over 15 minutes, and this must last for another 15
    // minutes. Hence two bursts of requests.
    for _ in 0..2 {
        scrapes.scrape().await;
        let calls = (0..5000).map(|number| {
            let mut client = clients[number % clients.len()].clone();
            async move { client.put("key", "value", None).await.is_err() }
        });
        let failed = futures::future::join_all(calls).await;
        assert!(failed.iter().all(|failed| *failed));
        idle(&mut scrapes, ROUNDS / 2).await;
    }
    idle(&mut scrapes, ROUNDS).await;
    // The alerts for failed and slow requests don't fire, because they need failures over a longer time.
    scrapes.check_alerts(&[DOWN, INSUFFICIENT, NO_LEADER, FAILED_PROPOSALS]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs tools"]
async fn alert_fires_on_frequent_leader_changes() {
    let cluster = cluster_builder(3).start().await.unwrap();
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    idle(&mut scrapes, 4).await;
    for _ in 0..6 {
        let leader = cluster.leader().await.unwrap();
        let next = &cluster.members()[(leader + 1) % 3];
        let status = next.client().await.unwrap().status().await.unwrap();
        let id = status.header().unwrap().member_id();
        cluster.members()[leader].client().await.unwrap().move_leader(id).await.unwrap();
        idle(&mut scrapes, 2).await;
    }
    cluster.leader().await.unwrap();
    idle(&mut scrapes, 14).await;
    scrapes.check_alerts(&[LEADER_CHANGES]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs tools"]
async fn alerts_fire_on_high_grpc_error_rate() {
    let cluster = cluster_builder(1).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let existing_id = || Some(LeaseGrantOptions::new().with_id(7));
    client.lease_grant(600, existing_id()).await.unwrap();
    // 0, 3 or 50 of 100 calls fail.
    for (failing, expected) in [(0, &[][..]), (3, &[SOME_FAILED]), (50, &[SOME_FAILED, MANY_FAILED])] {
        let mut scrapes = Scrapes::new(&cluster).unwrap();
        for _ in 0..ROUNDS {
            for number in 0..100 {
                // A lease id that is already in use gives FailedPrecondition, which counts as a failure. An unknown
                // lease gives NotFound, which doesn't.
                if number < failing {
                    client.lease_grant(600, existing_id()).await.unwrap_err();
                } else {
                    let lease = client.lease_grant(600, None).await.unwrap().id();
                    client.lease_revoke(lease).await.unwrap();
                    client.lease_revoke(lease).await.unwrap_err();
                }
            }
            scrapes.scrape().await;
        }
        scrapes.check_alerts(expected).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs tools"]
async fn alerts_fire_on_high_peer_and_request_latency() {
    // The Raft timeouts are tuned for the 240 ms round trip, so that no election fires other alerts.
    let mut cluster =
        cluster_builder(3).flag("--heartbeat-interval=400").flag("--election-timeout=4000").prepare().unwrap();
    let mut links = Vec::new();
    let mut initial = Vec::new();
    for at in 0..3 {
        let member = cluster.member(at);
        let link = Link::start(member.peer_url().strip_prefix("http://").unwrap().parse().unwrap()).await.unwrap();
        member.flag(format!("--initial-advertise-peer-urls={}", link.url()));
        initial.push(format!("{}={}", member.name(), link.url()));
        links.push(link);
    }
    for at in 0..3 {
        cluster.member(at).start(&initial.join(",")).unwrap();
    }
    for at in 0..3 {
        cluster.member(at).ready().await.unwrap();
    }
    let leader = cluster.leader().await.unwrap();
    let mut client = cluster.members()[leader].client().await.unwrap();
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    for (delay_ms, expected) in [(0, &[][..]), (120, &[SLOW_REQUESTS, SLOW_PEERS])] {
        links.iter().for_each(|link| link.delay(Duration::from_millis(delay_ms)));
        for _ in 0..ROUNDS {
            client.put("key", "value", None).await.unwrap();
            scrapes.scrape().await;
        }
        scrapes.check_alerts(expected).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn alerts_fire_on_slow_fsync() {
    let mut cluster = cluster_builder(1).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    idle(&mut scrapes, 2).await;
    let mut strace = Command::new("strace");
    let member = cluster.member(0).running().unwrap().pid().as_raw_nonzero().to_string();
    strace.args(["--follow-forks", "--trace=fsync,fdatasync", SLOW_SYNC, "--attach", &member]);
    let mut strace = Process::start("strace", strace, &cluster.dir().join("strace.log")).unwrap();
    strace.wait_for_log("attached").await.unwrap();
    for round in 0..ROUNDS {
        if round % 4 == 0 {
            client.put("key", "value", None).await.unwrap();
        }
        scrapes.scrape().await;
    }
    strace.terminate().await.unwrap();
    let mut expected = vec![SLOW_REQUESTS, SLOW_FSYNC, VERY_SLOW_FSYNC];
    // Only etcd has slow backend commits. Quorate commits an entry on WAL fsync and flushes the store later, off the
    // request path.
    if Flavour::under_test() == Flavour::Upstream {
        expected.push(SLOW_COMMIT);
    }
    scrapes.check_alerts(&expected).await.unwrap();
}

#[tokio::test]
#[ignore = "needs tools"]
async fn alert_fires_when_quota_is_nearly_exhausted() {
    let cluster = cluster_builder(1).flag(format!("--quota-backend-bytes={}", 32 * MIB)).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let mut filled = 0;
    for (share, expected) in [(0.90, &[][..]), (0.96, &[LOW_SPACE])] {
        let mut scrapes = Scrapes::new(&cluster).unwrap();
        scrapes.scrape().await;
        while scrapes.latest("m0", "etcd_mvcc_db_total_size_in_bytes").unwrap() < share * (32 * MIB) as f64 {
            fill(&mut client, &format!("{filled}"), 1, MIB / 4).await;
            filled += 1;
            scrapes.scrape().await;
        }
        // Start a new series in which the database size is constant. Otherwise the growth alert would fire too.
        let mut scrapes = Scrapes::new(&cluster).unwrap();
        idle(&mut scrapes, ROUNDS).await;
        scrapes.check_alerts(expected).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs tools"]
async fn alert_fires_when_growth_would_reach_quota_in_4_hours() {
    let cluster = cluster_builder(1).flag(format!("--quota-backend-bytes={}", 128 * MIB)).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    // The alert extrapolates database growth over four hours, which is 480 scrapes at 30 s. Writing 50 KiB per scrape
    // would stay within the quota, but 500 KiB would not.
    for (kib, expected) in [(50, &[][..]), (500, &[GROWTH])] {
        let mut scrapes = Scrapes::new(&cluster).unwrap();
        for round in 0..ROUNDS {
            fill(&mut client, &format!("{kib} {round}"), 1, kib << 10).await;
            scrapes.scrape().await;
        }
        scrapes.check_alerts(expected).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs tools"]
async fn fragmentation_alert_fires_until_defrag() {
    let cluster = cluster_builder(1).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    fill(&mut client, "kept", 110, MIB).await;
    fill(&mut client, "deleted", 140, MIB).await;
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    let deleted = client.delete("deleted", Some(etcd_client::DeleteOptions::new().with_prefix())).await.unwrap();
    assert_eq!(deleted.deleted(), 140);
    idle(&mut scrapes, ROUNDS).await;
    scrapes.check_alerts(&[]).await.unwrap();

    let revision = deleted.header().unwrap().revision();
    client.compact(revision, Some(CompactionOptions::new().with_physical())).await.unwrap();
    idle(&mut scrapes, ROUNDS).await;
    scrapes.check_alerts(&[FRAGMENTED]).await.unwrap();

    client.defragment().await.unwrap();
    let mut scrapes = Scrapes::new(&cluster).unwrap();
    idle(&mut scrapes, ROUNDS).await;
    scrapes.check_alerts(&[]).await.unwrap();
}
