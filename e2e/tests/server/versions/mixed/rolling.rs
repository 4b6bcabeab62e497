//! Moves a cluster from etcd to Quorate one member at a time, with TLS, authentication, leases, watches and compactions.

use std::time::Duration;

use etcd_client::Client;
use quorate_e2e::binaries;
use quorate_e2e::binaries::Flavour::{self, Quorate, Upstream};
use quorate_proto::takeover::Stage;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::workload::{Workload, put_leased};
use super::{Mixed, TIMEOUT, add_users, retry};

const USER: &str = "app";
const PASSWORD: &str = "secret";
const PREFIX: &str = "app/";
const THINK_TIME: Duration = Duration::from_millis(120);
const LEASE_TTL_SECONDS: i64 = 15;
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// For members that live until finalization. A busy machine must not cause elections while they are counted.
const LONG_ELECTION_TIMEOUT: &str = "--election-timeout=4000";

#[tokio::test]
#[ignore = "needs tools, time"]
async fn etcd_3_5_members_are_swapped_in_place_under_load() {
    swap_in_place("3.5").await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn etcd_3_6_members_are_swapped_in_place_under_load() {
    swap_in_place("3.6").await;
}

#[tokio::test]
#[ignore = "needs time"]
async fn etcd_3_7_members_are_swapped_in_place_under_load() {
    swap_in_place("3.7").await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn etcd_3_5_members_are_replaced_under_load() {
    add_and_remove("3.5").await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn etcd_3_6_members_are_replaced_under_load() {
    add_and_remove("3.6").await;
}

#[tokio::test]
#[ignore = "needs time"]
async fn etcd_3_7_members_are_replaced_under_load() {
    add_and_remove("3.7").await;
}

#[tokio::test]
#[ignore = "needs history"]
async fn members_beside_etcd_are_upgraded_from_previous_release_under_load() {
    let mut migration = Migration::start("3.7").await;
    for at in 0..2 {
        let mixed = &mut migration.mixed;
        mixed.terminate(at).await;
        mixed.select(at, Quorate);
        mixed.cluster.member(at).set_binary(&binaries::previous("etcd").unwrap());
        mixed.launch(&[at]).await;
        migration.workload.wait_for_writes().await;
    }
    (0..3).for_each(|at| migration.mixed.cluster.member(at).flag(LONG_ELECTION_TIMEOUT));
    migration.mixed.terminate(0).await;
    migration.mixed.swap(0, Quorate).await;
    // etcd, the old release and this one each lead the other two.
    for leader in [2, 1, 0] {
        migration.mixed.cluster.transfer_leadership(leader).await.unwrap();
        migration.workload.compact(&migration.mixed).await;
        migration.check_members().await;
    }
    for at in [2, 1] {
        // After a kill, this release must replay the other's WAL.
        migration.mixed.kill(at);
        migration.workload.wait_for_writes().await;
        migration.mixed.swap(at, Quorate).await;
        migration.check_step().await;
    }
    migration.finalize().await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn member_that_misses_upgrade_of_etcd_learns_the_rules_from_the_log() {
    assert_eq!(miss_upgrade(&[], 0).await.logged(1, "applied snapshot"), 0);
}

#[tokio::test]
#[ignore = "needs tools"]
async fn member_that_misses_upgrade_of_etcd_learns_the_rules_from_a_snapshot() {
    let mixed = miss_upgrade(&["--snapshot-count=10", "--snapshot-catchup-entries=10"], 100).await;
    assert_eq!(mixed.logged(1, "applied snapshot"), 1);
}

/// Member 1 is down during the upgrade, and the `puts` after it. It returns while no etcd member runs.
async fn miss_upgrade(flags: &[&str], puts: usize) -> Mixed {
    let mut mixed = Mixed::start("3.6", 3, flags).await;
    mixed.switch(&[0, 1], Quorate).await;
    mixed.cluster.transfer_leadership(0).await.unwrap();
    mixed.terminate(1).await;
    mixed.terminate(2).await;
    mixed.release = "3.7";
    mixed.select(2, Upstream);
    mixed.launch(&[2]).await;
    let follows = async |mixed: &Mixed, at| mixed.status(at).await.etcd_version.starts_with("3.7");
    retry("the new version", async || follows(&mixed, 0).await.then_some(()).ok_or("old")).await;
    let mut client = mixed.client(0).await;
    for _ in 0..puts {
        client.put("key", "", None).await.unwrap();
    }
    mixed.terminate(2).await;
    mixed.launch(&[1]).await;
    assert!(follows(&mixed, 1).await);
    mixed
}

#[tokio::test]
async fn member_returns_to_etcd_during_downgrade() {
    let mut mixed = Mixed::start("3.7", 3, &[]).await;
    mixed.switch(&[2], Quorate).await;
    mixed.etcdctl(0, "downgrade enable 3.6").await.success().unwrap();
    mixed.cluster.member(2).ready().await.unwrap();
    mixed.switch(&[2], Upstream).await;
    mixed.etcdctl(2, "downgrade cancel").await.success().unwrap();
}

async fn swap_in_place(release: &'static str) {
    let mut migration = Migration::start(release).await;
    migration.swap_all(Quorate).await;
    migration.swap_all(Upstream).await;
    (0..3).for_each(|at| migration.mixed.cluster.member(at).flag(LONG_ELECTION_TIMEOUT));
    migration.swap_all(Quorate).await;
    migration.finalize().await;
}

async fn add_and_remove(release: &'static str) {
    let mut migration = Migration::start(release).await;
    (0..4).for_each(|at| migration.mixed.cluster.member(at).flag(LONG_ELECTION_TIMEOUT));
    for old in 0..3 {
        migration.replace(old, Quorate).await;
    }
    // etcd can still join when all members run Quorate.
    let etcd = migration.replace(3, Upstream).await;
    migration.replace(etcd, Quorate).await;
    migration.finalize().await;
}

/// Three members and their clients.
struct Migration {
    mixed: Mixed,
    workload: Workload,
    /// The lease of the key `renewed`.
    lease: i64,
    _renewals: JoinSet<()>,
}

impl Migration {
    async fn start(release: &'static str) -> Self {
        // With the corruption check, as under kubeadm, etcd exits at its start if its hash differs from a peer's.
        let by_release: &[&str] = match release {
            // etcd 3.5 may read a stale user if several users change in one batch.
            "3.5" => &["--experimental-initial-corrupt-check", "--backend-batch-limit=1"],
            _ => &["--feature-gates=InitialCorruptCheck=true"],
        };
        let flags = [&["--snapshot-count=100", "--bcrypt-cost=4"][..], by_release].concat();
        let mixed = Mixed::start_secured(release, 3, &flags).await;
        let mut root = mixed.leader_client().await;
        add_users(&mut root, USER, PASSWORD, PREFIX).await;
        retry("authentication", async || root.auth_enable().await).await;
        let (lease, mut renewals) = (put_leased(&mut root, "renewed", LEASE_TTL_SECONDS).await, JoinSet::new());
        for member in mixed.cluster.members() {
            let mut client = member.client().await.unwrap();
            renewals.spawn(async move {
                loop {
                    // Opening the stream renews the lease. It fails while this member is down.
                    let _ = client.lease_keep_alive(lease).await;
                    tokio::time::sleep(RENEW_INTERVAL).await;
                }
            });
        }
        let options = mixed.member(0).connect_options().with_user(USER, PASSWORD);
        let workload = Workload::start(&mixed, PREFIX, options, THINK_TIME).await;
        Self { mixed, workload, lease, _renewals: renewals }
    }

    /// The first member stops as the leader, and follows the old server. Then it leads while the others are killed.
    async fn swap_all(&mut self, flavour: Flavour) {
        for at in 0..3 {
            self.mixed.cluster.transfer_leadership(0).await.unwrap();
            self.workload.compact(&self.mixed).await;
            match at {
                0 => self.mixed.terminate(at).await,
                _ => self.mixed.kill(at),
            }
            self.workload.wait_for_writes().await;
            self.mixed.swap(at, flavour).await;
            self.check_step().await;
        }
    }

    /// Works like Cluster API: adds a learner, promotes it, makes it the leader, and removes `old`. Returns the new slot.
    async fn replace(&mut self, old: usize, flavour: Flavour) -> usize {
        let new = (0..4).find(|at| !self.mixed.ids.contains_key(at)).unwrap();
        self.workload.compact(&self.mixed).await;
        self.mixed.add_learner(new, flavour).await;
        self.mixed.promote(new).await;
        self.mixed.cluster.transfer_leadership(new).await.unwrap();
        self.mixed.remove(old).await;
        self.check_step().await;
        new
    }

    async fn check_step(&mut self) {
        self.check_members().await;
        let mixed = &self.mixed;
        let (ours, etcd): (Vec<_>, Vec<_>) =
            mixed.slots().into_iter().partition(|&at| mixed.member(at).flavour() == Quorate);
        mixed.wait_for_stage(if etcd.is_empty() { Stage::Ready } else { Stage::Mixed }).await;
        if let [last] = etcd[..] {
            let refusal = mixed.etcdctl(ours[0], "takeover finalize").await;
            assert!(refusal.code != 0 && refusal.stderr.contains(mixed.member(last).name()), "{refusal:?}");
        }
    }

    /// Checks that all members agree, renew the lease, and enforce permissions.
    async fn check_members(&mut self) {
        self.workload.wait_for_writes().await;
        self.mixed.assert_agreement().await;
        for at in self.mixed.slots() {
            let (member, mut root) = (self.mixed.member(at), self.mixed.client(at).await);
            let found = retry("a read", async || root.get("renewed", None).await).await;
            assert_eq!(found.kvs().first().map(|pair| pair.lease()), Some(self.lease), "the lease on m{at}");
            retry(&format!("a renewal on m{at}"), async || root.lease_keep_alive(self.lease).await).await;
            let lease = retry("the lease's TTL", async || root.lease_time_to_live(self.lease, None).await).await;
            assert_eq!(lease.granted_ttl(), LEASE_TTL_SECONDS);

            let options = member.connect_options().with_user(USER, PASSWORD);
            let forbidden = async || {
                Client::connect([member.endpoint()], Some(options.clone())).await?.delete("renewed", None).await
            };
            retry("a denied write", async || {
                let error = forbidden().await.unwrap_err().to_string();
                error.contains("permission denied").then_some(()).ok_or(error)
            })
            .await;
        }
    }

    async fn finalize(mut self) {
        let (mixed, slots) = (&self.mixed, self.mixed.slots());
        let mut watches = Vec::new();
        for &at in &slots {
            let mut watch = mixed.client(at).await.watch("finalized", None).await.unwrap();
            assert!(watch.message().await.unwrap().unwrap().created());
            watches.push(watch);
        }
        let leader = mixed.cluster.leader().await.unwrap();
        let before = mixed.member(leader).status().await.unwrap().raft_term();

        let follower = slots.into_iter().find(|&at| at != leader).unwrap();
        mixed.etcdctl(follower, "takeover finalize").await.success().unwrap();
        mixed.wait_for_stage(Stage::Native).await;
        let mut client = mixed.client(leader).await;
        retry("a write", async || client.put("finalized", "", None).await).await;
        let after = mixed.member(leader).status().await.unwrap().raft_term();
        assert!(after <= before + 1, "the term went from {before} to {after}");
        // An open watch also shows that its member didn't restart.
        for mut watch in watches {
            let response = timeout(TIMEOUT, watch.message()).await.unwrap().unwrap().unwrap();
            assert!(!response.events().is_empty(), "{response:?}");
        }

        self.mixed.kill(follower);
        self.mixed.launch(&[follower]).await;
        assert_eq!(self.mixed.status(follower).await.stage(), Stage::Native);
        self.check_members().await;
        self.workload.finish(&self.mixed).await;
    }
}
