//! Kills, pauses and restarts members of a three-member cluster under continuous client load.

mod chaos;
pub(crate) mod crashes;
mod dns;
pub(crate) mod faults;
pub(crate) mod framed;
mod join;
pub(crate) mod late_delivery;
pub(crate) mod latency;
pub(crate) mod members;
mod peers;
pub(crate) mod priority;
pub(crate) mod removal;
mod serializable;
mod wal_size;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::history::{Committed, HistoryStats, Progress, Traffic, check};
use quorate_e2e::wait::{self, Check};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Signal, kill_process};

pub const PREFIX: &str = "h/";
const CLIENTS: usize = 8;
const KEYS: u32 = 12;
/// Duration of the fault injection.
const FAULT_DURATION: Duration = Duration::from_secs(25);
/// How long the remaining two members may take to serve requests again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of requests that must succeed between two faults, so that each fault happens under load.
const CALLS_BETWEEN_FAULTS: u64 = 200;

pub async fn wait_for_progress(progress: &Progress, after: &str) {
    let goal = progress.acknowledged() + CALLS_BETWEEN_FAULTS;
    wait::until(&format!("{CALLS_BETWEEN_FAULTS} calls after {after}"), RECOVERY_TIMEOUT, async || {
        let now = progress.acknowledged();
        Ok(if now >= goal { Check::Ready(()) } else { Check::Pending(format!("{} to go", goal - now)) })
    })
    .await
    .unwrap();
}

/// Stops the clients, reads the committed events from every member, and checks linearizability.
pub async fn check_history(cluster: &Cluster, traffic: Traffic) -> HistoryStats {
    let operations = traffic.stop().await.unwrap();
    let hashes = cluster.hashes().await.unwrap();
    let mut histories = Vec::new();
    for member in cluster.members() {
        let mut client = member.client().await.unwrap();
        histories.push(Committed::read(&mut client, PREFIX).await.unwrap());
    }
    let verdict = check(&operations, &histories[0]).unwrap_or_else(|violation| panic!("{violation}"));
    for (member, history) in cluster.members().iter().zip(&histories) {
        assert!(history.events == histories[0].events, "{} has a different watch history", member.name());
    }
    assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "HashKV differs: {hashes:?}");
    println!("{verdict:?}");
    verdict
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs time"]
async fn history_stays_linearizable_while_members_are_killed() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let traffic = Traffic::start(&cluster.endpoints(), PREFIX, CLIENTS, KEYS, seed);
    let progress = traffic.progress();
    wait_for_progress(&progress, "the start").await;
    let start = Instant::now();
    let mut kills = 0;
    while start.elapsed() < FAULT_DURATION {
        // Every other kill hits the leader.
        let victim = if kills % 2 == 0 { cluster.leader().await.unwrap() } else { random.random_range(0..3) };
        cluster.member(victim).kill().unwrap();
        wait_for_progress(&progress, "kill -9 of one member").await;
        cluster.launch(victim).unwrap();
        cluster.member(victim).ready().await.unwrap();
        wait_for_progress(&progress, "its return").await;
        kills += 1;
    }
    let verdict = check_history(&cluster, traffic).await;
    println!("{kills} kills");
    assert!(verdict.writes > 1000 && verdict.reads > 500, "too little traffic to mean anything: {verdict:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_serves_no_stale_reads_after_resume() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let traffic = Traffic::start(&cluster.endpoints(), PREFIX, CLIENTS, KEYS, rand::random());
    let progress = traffic.progress();
    wait_for_progress(&progress, "the start").await;
    for _ in 0..3 {
        let leader = cluster.leader().await.unwrap();
        cluster.member(leader).running().unwrap().pause().unwrap();
        wait_for_progress(&progress, "SIGSTOP of the leader").await;
        cluster.member(leader).running().unwrap().resume().unwrap();
        cluster.member(leader).ready().await.unwrap();
        wait_for_progress(&progress, "SIGCONT").await;
    }
    check_history(&cluster, traffic).await;
}

/// A leadership transfer to an unresponsive member must not leave the cluster stuck, although the leader accepts no
/// requests during a transfer. etcd aborts the transfer after an election timeout. In Quorate, the third member becomes
/// leader.
#[tokio::test]
async fn cluster_recovers_from_leadership_transfer_to_paused_member() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let (transferee, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let status = cluster.members()[transferee].client().await.unwrap().status().await.unwrap();
    let (mut client, mut writer) =
        (cluster.members()[leader].client().await.unwrap(), cluster.members()[third].client().await.unwrap());
    cluster.member(transferee).running().unwrap().pause().unwrap();
    client.move_leader(status.header().unwrap().member_id()).await.unwrap_err();
    writer.put("key", "value", None).await.unwrap();
    cluster.member(transferee).kill().unwrap();
}

/// After a failed leadership transfer, the old leader must lead again if no other member can. Here the transfer's
/// target can't win an election, because its Raft log lacks a write, and the third member is down.
#[tokio::test]
async fn leader_resumes_when_transfer_has_no_viable_successor() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let (transferee, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let status = cluster.members()[transferee].client().await.unwrap().status().await.unwrap();
    let mut client = cluster.members()[leader].client().await.unwrap();
    cluster.member(transferee).kill().unwrap();
    client.put("missed", "value", None).await.unwrap();
    cluster.member(third).kill().unwrap();
    client.move_leader(status.header().unwrap().member_id()).await.unwrap_err();
    cluster.launch(transferee).unwrap();
    cluster.member(transferee).ready().await.unwrap();
    client.put("after", "value", None).await.unwrap();
}

#[tokio::test]
async fn member_reports_no_leader_after_quorum_loss() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    // The survivor is the leader in the first round, and a follower in the second.
    for leads in [true, false] {
        let leader = cluster.leader().await.unwrap();
        let survivor = if leads { leader } else { (leader + 1) % 3 };
        for at in (0..3).filter(|at| *at != survivor) {
            cluster.member(at).kill().unwrap();
        }
        let mut client = cluster.members()[survivor].client().await.unwrap();
        wait::until("a member that knows no leader", RECOVERY_TIMEOUT, async || {
            let status = client.status().await.unwrap();
            Ok(match status.leader() {
                0 => Check::Ready(()),
                leader => Check::Pending(format!("leader {leader:x}")),
            })
        })
        .await
        .unwrap();
        for at in (0..3).filter(|at| *at != survivor) {
            cluster.launch(at).unwrap();
            cluster.member(at).ready().await.unwrap();
        }
        client.put("after", "value", None).await.unwrap();
    }
}

/// A write that a follower forwarded to a failed leader must return "possibly due to previous leader failure" soon
/// after the failover. etcd returns the same error, but only after the full request timeout.
#[tokio::test]
async fn in_flight_write_fails_fast_after_leader_failover() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = &cluster.members()[(leader + 1) % 3];
    let address: SocketAddr = follower.endpoint().parse().unwrap();
    let mut client = follower.client().await.unwrap();
    cluster.member(leader).running().unwrap().pause().unwrap();
    let write = tokio::spawn(async move { client.put("a", "1", None).await });
    wait::until("a pending proposal", RECOVERY_TIMEOUT, async || {
        let (_, metrics) = health::get(address, "/metrics").await?;
        let is_pending = metrics.lines().any(|line| line == "etcd_server_proposals_pending 1");
        Ok(if is_pending || write.is_finished() { Check::Ready(()) } else { Check::Pending("none".into()) })
    })
    .await
    .unwrap();
    cluster.member(leader).kill().unwrap();
    // On a slow machine, the follower may notice the unresponsive leader before it forwards the write. It then waits
    // for the new leader, and the write succeeds.
    if let Err(error) = write.await.unwrap() {
        assert!(error.to_string().contains("possibly due to previous leader failure"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_all_members_at_once_loses_no_write() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let traffic = Traffic::start(&cluster.endpoints(), PREFIX, CLIENTS, KEYS, rand::random());
    let progress = traffic.progress();
    for _ in 0..3 {
        wait_for_progress(&progress, "the start of all members").await;
        cluster.kill_all().unwrap();
        cluster.launch_all().await.unwrap();
    }
    wait_for_progress(&progress, "the last start").await;
    check_history(&cluster, traffic).await;
}

#[tokio::test]
async fn member_ignores_same_signals_as_go_runtime() {
    let mut cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let pid = cluster.member(0).running().unwrap().pid();
    for signal in [Signal::USR1, Signal::USR2, Signal::ALARM, Signal::VTALARM, Signal::PROF, Signal::IO, Signal::POWER]
    {
        kill_process(pid, signal).unwrap();
    }
    cluster.client().await.unwrap().put("key", "value", None).await.unwrap();
    cluster.member(0).running().unwrap().check_running().unwrap();
}

#[tokio::test]
async fn gomaxprocs_sets_worker_thread_count() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 1).prepare().unwrap();
    cluster.member(0).environment("GOMAXPROCS", "3");
    cluster.launch_all().await.unwrap();
    let log = cluster.member(0).running().unwrap().log();
    assert!(log.contains(r#""max-cpu-set":3,"#), "{log}");
}
