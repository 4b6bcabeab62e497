//! Fixed chaos trials, without the comparison with etcd.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::chaos::{self, Report};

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
