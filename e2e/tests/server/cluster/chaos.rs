//! Fixed chaos trials, without the comparison with etcd.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::chaos::{self, Cluster, Report};

const STAGE_TIMEOUT: Duration = Duration::from_secs(60);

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
async fn restarted_member_serves_while_its_dns_record_is_stale() {
    assert_served("dns-stale restart-follower").await;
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
async fn nearly_full_disks_cause_no_repeated_elections_in_mixed_cluster() {
    let report = checked("unfinalized nearly-full-disks").await;
    assert!(report.stages.values().all(|stage| stage.elections <= 3), "{report}");
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_of_mixed_cluster_sends_snapshot_from_nearly_full_disk() {
    assert_served("unfinalized nearly-full-disks send-snapshot").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn etcd_leader_stays_while_all_fsyncs_exceed_election_timeout() {
    let mut cluster = deploy("etcd-leader").await;
    cluster.transfer_leadership(0).await.unwrap();
    let term_after_put = async |seconds| {
        let members = (0..3).map(|at| cluster.machines.member(at).unwrap());
        members.for_each(|member| member.disk.delay(Duration::from_secs(seconds)));
        let response = cluster.etcdctl("put key value --write-out=json").await.unwrap();
        serde_json::from_str::<serde_json::Value>(&response).unwrap()["header"]["raft_term"].as_u64().unwrap()
    };
    let term = term_after_put(0).await;
    assert_eq!([term_after_put(3).await, term_after_put(0).await], [term; 2]);
}

/// Starts the members of a trial, without its clients, conditions and events.
pub async fn deploy(trial: &str) -> Cluster {
    let server = Flavour::under_test().etcd().unwrap();
    let mut cluster = Cluster::prepare(&trial.parse().unwrap(), &server).await.unwrap();
    cluster.bootstrap().await.unwrap();
    cluster
}

/// Runs the trial, and checks the guarantees.
async fn checked(trial: &str) -> Report {
    let server = Flavour::under_test().etcd().unwrap();
    let report = chaos::run(&trial.parse().unwrap(), &server, STAGE_TIMEOUT).await.unwrap();
    assert!(report.violations.is_empty() && report.failures.is_empty(), "{report}");
    assert!(report.history.writes > 0 && report.history.reads > 0, "{report}");
    report
}

/// Also asserts that each stage ends because the members serve.
async fn assert_served(trial: &str) {
    let report = checked(trial).await;
    assert!(report.stages.values().all(|stage| stage.is_served()), "{report}");
}
