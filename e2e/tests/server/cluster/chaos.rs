//! Fixed chaos trials, without the comparison with etcd.

use std::time::Duration;

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::chaos::{self, Cluster, NEARLY_FULL_FREE_BYTES, Report, Timeouts};
use rustix::process::Signal;

const TIMEOUTS: Timeouts = Timeouts { stage: Duration::from_secs(60), command: Duration::from_secs(60) };

#[tokio::test]
#[ignore = "needs root, tools"]
async fn guarantees_hold_in_chaos_trial() {
    checked("tls leases locks gateway dns-slow kill-leader").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn failover_needs_no_dns_after_idle_connections_are_dropped() {
    assert_served("idle dns-down idle-drops pause-leader").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn restarted_member_serves_while_dns_is_slow() {
    assert_served("dns-slow restart-follower").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn member_joins_while_dns_is_slow() {
    let report = checked("tls short-timeouts dns-slow replace-leader").await;
    assert!(report.to_string().contains(" 0 exits after `member add`"), "{report}");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn restarted_member_serves_while_its_dns_record_is_stale() {
    assert_served("dns-stale restart-follower").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn restarted_member_serves_behind_proxy_while_its_dns_record_is_stale() {
    assert_served("proxy dns-stale restart-follower").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn election_succeeds_while_fsyncs_exceed_election_timeout() {
    assert_served("slow-disks pause-leader").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_with_hung_wal_is_replaced_once_commits_need_it() {
    assert_served("hung-leader-disk partial-partition").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn exits_without_wal_volume_are_expected() {
    let report = checked("wal-volume lose-wal").await;
    assert!(report.logs.values().any(|log| log.contains("Mount its volume")));
    assert!(report.to_string().contains("\n0 exits,"), "{report}");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn replacement_is_reported_only_once_it_is_committed() {
    let mut cluster = deploy("lose-wal").await;
    let mut client = etcd_client::Client::connect([cluster.client_url(1)], None).await.unwrap();
    let id = client.status().await.unwrap().header().unwrap().member_id();
    cluster.kill(1).await.unwrap();
    cluster.delete(1, cluster.members[1].wal_dir()).await.unwrap();
    let frozen = cluster.members[2].data_volume.freeze().unwrap();
    cluster.start(1).unwrap();
    cluster.machines.member_mut(0).unwrap().process.wait_for_log("removed member").await.unwrap();
    let mut leader = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    // The member's first request holds the leader's lock until it times out.
    for _ in 0..2 {
        let error = leader.member_remove(id).await.unwrap_err().to_string();
        assert!(error.contains("timed out"), "{error}");
    }
    assert!(!cluster.machines.member(1).unwrap().process.log().contains("this member was replaced"));
    drop(frozen);
    cluster.wait_until_healthy(1).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools, time"]
async fn revocation_that_times_out_spares_new_lease_with_same_id() {
    let mut cluster = deploy("one-member").await;
    let mut client = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    let id = || Some(etcd_client::LeaseGrantOptions::new().with_id(7));
    client.lease_grant(2, id()).await.unwrap();
    let frozen = cluster.members[0].data_volume.freeze().unwrap();
    let process = &mut cluster.machines.member_mut(0).unwrap().process;
    process.wait_for_log("failed to revoke an expired lease").await.unwrap();
    // The grant follows the revocation in the Raft log, and whatever the leader proposes in its place follows the grant.
    client.lease_grant(600, id()).await.unwrap_err();
    drop(frozen);
    client.put("key", "value", Some(etcd_client::PutOptions::new().with_lease(7))).await.unwrap();
    assert_eq!(client.lease_time_to_live(7, None).await.unwrap().granted_ttl(), 600);
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_of_mixed_cluster_with_hung_wal_is_replaced_in_partial_partition() {
    assert_served("unfinalized idle hung-leader-disk partial-partition").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_of_mixed_cluster_with_stalled_wal_keeps_its_term_if_others_have_no_quorum() {
    let mut cluster = deploy("mixed").await;
    let mut leader = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    let term = leader.status().await.unwrap().raft_term();
    cluster.kill(1).await.unwrap();
    let frozen = cluster.members[0].data_volume.freeze().unwrap();
    leader.put("key", "stalled", None).await.unwrap_err();
    drop(frozen);
    cluster.wait_until_healthy(2).await.unwrap();
    assert_eq!(leader.put("key", "value", None).await.unwrap().header().unwrap().raft_term(), term);
}

#[tokio::test]
#[ignore = "needs root, tools, time"]
async fn leader_of_mixed_cluster_keeps_its_term_while_all_fsyncs_exceed_election_timeout() {
    let mut cluster = deploy("mixed short-timeouts").await;
    let mut leader = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    for at in 0..3 {
        cluster.machines.member(at).iter().for_each(|running| running.disk.delay(Duration::from_millis(1100)));
    }
    let mut put = async || leader.put("key", "value", None).await.unwrap().header().unwrap().raft_term();
    let term = put().await;
    // The quorum now needs the member that runs etcd.
    cluster.kill(1).await.unwrap();
    for _ in 0..5 {
        assert_eq!(put().await, term);
    }
}

#[tokio::test]
#[ignore = "needs root, tools, time"]
async fn leader_of_mixed_cluster_appends_only_small_writes_while_it_cannot_commit() {
    let mut cluster = deploy("unfinalized").await;
    let mut leader = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    cluster.kill(1).await.unwrap();
    let frozen = cluster.members[2].data_volume.freeze().unwrap();
    let timeout = etcd_client::ConnectOptions::new().with_timeout(Duration::from_secs(3));
    let mut impatient = etcd_client::Client::connect([cluster.client_url(0)], Some(timeout)).await.unwrap();
    let puts = [("first", 1 << 20, true), ("large", 1 << 20, false), ("small", 100, true)];
    let mut follower = etcd_client::Client::connect([cluster.client_url(2)], None).await.unwrap();
    for (key, bytes, _) in puts {
        impatient.put(key, vec![0; bytes], None).await.unwrap_err();
    }
    let limit = Duration::from_secs(1);
    tokio::time::timeout(limit, follower.put("forwarded", vec![0; 1 << 20], None)).await.unwrap_err();
    // This client is still waiting when the leader can commit again. The abandoned put must not overwrite its value.
    let mut forwarded = std::pin::pin!(follower.put("forwarded", "newer", None));
    tokio::time::timeout(limit, &mut forwarded).await.unwrap_err();
    drop(frozen);
    forwarded.await.unwrap();
    cluster.wait_until_healthy(2).await.unwrap();
    leader.put("last", "", None).await.unwrap();
    for (key, _, is_appended) in puts {
        assert_eq!(leader.get(key, None).await.unwrap().count(), i64::from(is_appended), "{key}");
    }
    assert!(leader.get("forwarded", None).await.unwrap().kvs()[0].value() == b"newer");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_with_hung_wal_transfers_leadership_on_request() {
    assert_served("hung-leader-disk transfer-leadership").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn paused_member_rejoins_although_certificates_have_expired() {
    assert_served("expired-certificates pause-leader").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn san_verification_accepts_known_address_while_dns_is_down() {
    assert_served("tls dns-down idle-drops isolate-leader").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn isolated_member_of_mixed_cluster_rejoins_although_certificates_have_expired() {
    assert_served("etcd-leader expired-certificates partial-partition isolate-leader").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn follower_of_mixed_cluster_needs_no_snapshot_after_short_partition() {
    assert_served("unfinalized frequent-snapshots expired-certificates partial-partition").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn nearly_full_disks_cause_no_repeated_elections_in_mixed_cluster() {
    let report = checked("unfinalized nearly-full-disks").await;
    assert!(report.stages.values().all(|stage| stage.elections <= 3), "{report}");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn etcd_leader_stays_while_member_is_replaced_on_nearly_full_disks() {
    let report = checked("learner etcd-leader nearly-full-disks restart-follower lose-wal").await;
    assert!(
        report.to_string().lines().any(|line| line.starts_with("after lose-wal") && line.ends_with(" 0 elections")),
        "{report}"
    );
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_of_mixed_cluster_sends_snapshot_from_nearly_full_disk() {
    let mut cluster = deploy("unfinalized frequent-snapshots").await;
    cluster.kill(1).await.unwrap();
    let mut client = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    for _ in 0..2000 {
        client.put("key", "value", None).await.unwrap();
    }
    cluster.members.iter().for_each(|member| member.data_volume.fill_except(NEARLY_FULL_FREE_BYTES).unwrap());
    cluster.start(1).unwrap();
    cluster.retry("a read", async |cluster| cluster.ctl(&[1])?.run(&["get", "key"]).await?.success()).await.unwrap();
    assert!(cluster.machines.member(1).unwrap().process.log().contains("applied snapshot"));
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn write_succeeds_through_member_of_mixed_cluster_that_receives_snapshot() {
    let mut cluster = deploy("unfinalized frequent-snapshots proxy").await;
    let mut leader = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    let mut follower = etcd_client::Client::connect([cluster.client_url(1)], None).await.unwrap();
    let id = follower.status().await.unwrap().header().unwrap().member_id();
    let links = [0, 1].map(|at| cluster.machines.proxy(at).unwrap());
    links[0].cut_from(id);
    links[1].cut();
    for _ in 0..2000 {
        leader.put("key", "value", None).await.unwrap();
    }
    links[1].throttle(Some(100_000));
    links.iter().for_each(|link| link.heal());
    cluster.machines.member_mut(1).unwrap().process.wait_for_log("receiving database snapshot").await.unwrap();
    follower.put("key", "value", None).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn paused_member_rejoins_although_etcd_reads_half_open_streams() {
    let mut cluster = deploy("etcd-leader tls idle-drops").await;
    cluster.signal(1, Signal::STOP).unwrap();
    // Exceeds the firewall's idle timeout.
    tokio::time::sleep(Duration::from_secs(8)).await;
    cluster.signal(1, Signal::CONT).unwrap();
    cluster.wait_until_healthy(1).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn isolated_member_rejoins_although_peers_reject_its_certificate() {
    let mut cluster = deploy("etcd-leader tls").await;
    cluster.issue_peer_certificate(1, true).unwrap();
    cluster.machines.drop_packets(0, 1).await.unwrap();
    // Exceeds the time after which a stream counts as silent.
    tokio::time::sleep(Duration::from_secs(8)).await;
    for at in 0..2 {
        cluster.machines.accept_packets(at).await.unwrap();
    }
    cluster.wait_until_healthy(1).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn removal_that_leaves_no_quorum_is_reported_as_done() {
    let mut cluster = deploy("mixed").await;
    cluster.frozen = Some((2, cluster.members[2].data_volume.freeze().unwrap()));
    let mut client = etcd_client::Client::connect([cluster.client_url(1)], None).await.unwrap();
    let leader = client.status().await.unwrap().leader();
    // The strict check refuses it until the peers have been connected for 5 s.
    let removal = cluster.retry("the removal", async |cluster| {
        cluster.ctl(&[1])?.run(&["member", "remove", &format!("{leader:x}")]).await?.success()
    });
    removal.await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn etcd_leader_stays_while_all_fsyncs_exceed_election_timeout() {
    let cluster = deploy("etcd-leader").await;
    // Commits etcd's backend now, so that its fsync doesn't add to the WAL's.
    cluster.etcdctl("defrag").await.unwrap();
    let mut client = etcd_client::Client::connect([cluster.client_url(1)], None).await.unwrap();
    let term = client.status().await.unwrap().raft_term();
    // The followers finish first, so a campaign of theirs would succeed.
    for (at, ms) in [3300, 3000, 3000].into_iter().enumerate() {
        cluster.machines.member(at).unwrap().disk.delay(Duration::from_millis(ms));
    }
    client.put("key", "value", None).await.unwrap();
    assert_eq!(client.status().await.unwrap().raft_term(), term);
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn write_that_cannot_be_forwarded_waits_for_next_leader() {
    assert_write_survives_failover("long-timeouts").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn write_that_cannot_be_forwarded_waits_for_next_leader_of_mixed_cluster() {
    assert_write_survives_failover("long-timeouts etcd-leader").await;
}

async fn assert_write_survives_failover(trial: &str) {
    // Without DNS, the followers wait for their election timeout.
    let mut cluster = deploy(&format!("host-names {trial}")).await;
    cluster.name_server.set_latency(None);
    cluster.kill(0).await.unwrap();
    let noticed = cluster.retry("the closed connections", async |cluster| {
        let metrics = cluster.metrics(1).await?;
        let has_noticed =
            metrics.lines().any(|line| line.starts_with("etcd_network_active_peers") && line.ends_with(" 0"));
        has_noticed.then_some(()).ok_or(Error::Unexpected { what: "all peers are active".into(), detail: metrics })
    });
    noticed.await.unwrap();
    cluster.ctl(&[1]).unwrap().run(&["put", "key", "value"]).await.unwrap().success().unwrap();
}

/// Starts the members of a trial, without its clients, conditions and events. The first one leads.
pub async fn deploy(trial: &str) -> Cluster {
    let server = Flavour::under_test().etcd().unwrap();
    let mut cluster = Cluster::prepare(&trial.parse().unwrap(), &server).await.unwrap();
    cluster.bootstrap().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    cluster
}

/// Runs the trial, and checks the guarantees.
async fn checked(trial: &str) -> Report {
    let server = Flavour::under_test().etcd().unwrap();
    let report = chaos::run(&trial.parse().unwrap(), &server, TIMEOUTS).await.unwrap();
    assert!(report.violations.is_empty() && report.failures.is_empty(), "{report}");
    assert!(report.history.writes > 0 && report.history.reads > 0, "{report}");
    report
}

/// Also asserts that each stage ends because the members serve.
async fn assert_served(trial: &str) {
    let report = checked(trial).await;
    assert!(report.stages.values().all(|stage| stage.is_served()), "{report}");
}
