//! Migrates a cluster under Patroni and etcd's Go client: shadow, swap, back, swap and finalize, with a voter killed at
//! each stage. A control cluster gets the same restarts and kills at the same time, but runs only etcd.

mod etcd_view;
mod failures;
mod patroni;

use std::ops::Range;

use etcd_client::{Txn, TxnOp};
use quorate_e2e::binaries::Flavour::{self, Quorate, Upstream};
use quorate_e2e::client::load::{Load, now_us};
use quorate_proto::takeover::Stage;

use self::failures::Failures;
use self::patroni::Patroni;
use super::{Mixed, add_users, retry};

const VOTERS: usize = 3;
const LAST: usize = VOTERS - 1;
const SHADOW: usize = VOTERS;
const KEYS: usize = 100_000;
const KEYS_PER_TXN: usize = 125;
const VALUE_BYTES: usize = 200;
const PASSWORD: &str = "secret";

#[tokio::test]
#[ignore = "needs root, tools, time"]
async fn applications_do_not_notice_migration_from_etcd_3_5() {
    compare("3.5").await;
}

#[tokio::test]
#[ignore = "needs root, tools, time"]
async fn applications_do_not_notice_migration_from_etcd_3_6() {
    compare("3.6").await;
}

#[tokio::test]
#[ignore = "needs root, tools, time"]
async fn applications_do_not_notice_migration_from_etcd_3_7() {
    compare("3.7").await;
}

async fn compare(release: &'static str) {
    let (control, migration) = tokio::join!(Box::pin(migrate(release, Upstream)), Box::pin(migrate(release, Quorate)));
    println!("control: {control}\nmigration: {migration}");
    assert!(!migration.exceed(&control), "more requests failed than with etcd alone");
}

/// With `target` etcd, this is the control. It has no shadow, and nothing to finalize.
async fn migrate(release: &'static str, target: Flavour) -> Failures {
    let mut run = Box::pin(Run::start(release, target)).await;
    Box::pin(run.shadow()).await;
    // The killed leaders are Quorate among etcd, etcd among Quorate, and Quorate with one follower of each kind.
    for (is_way_back, killed) in [(false, 0), (true, 0), (false, 1)] {
        for at in 0..VOTERS {
            run.restart(at, if is_way_back { Upstream } else { target }).await;
            if at == killed {
                run.kill_as_leader(at).await;
            }
            if is_way_back || at < LAST {
                Box::pin(run.check_etcd(if is_way_back { at } else { LAST })).await;
            }
            run.mixed.assert_agreement().await;
        }
    }
    if target == Quorate {
        run.mixed.wait_for_stage(Stage::Ready).await;
        run.log("finalize");
        run.mixed.etcdctl(0, "takeover finalize").await.success().unwrap();
        run.mixed.wait_for_stage(Stage::Native).await;
        run.check_applications().await;
    }
    run.kill_as_leader(LAST).await;
    run.mixed.assert_agreement().await;
    Failures::classify(run.load.take_requests(), &run.disruptions_us)
}

struct Run {
    patroni: Patroni,
    load: Load,
    /// Owns the directory, so it is dropped after the applications.
    mixed: Mixed,
    target: Flavour,
    initial_db_bytes: i64,
    /// From each signal or leadership transfer until the running members agree on a leader.
    disruptions_us: Vec<Range<u64>>,
}

impl Run {
    async fn start(release: &'static str, target: Flavour) -> Self {
        let mixed = Mixed::start_secured(release, VOTERS, &[]).await;
        fill(&mixed).await;
        enable_auth(&mixed).await;
        let patroni = Patroni::start(&mixed.cluster.endpoints()[..VOTERS], mixed.cluster.dir()).await;
        let urls: Vec<_> = (0..VOTERS).map(|at| mixed.member(at).client_url()).collect();
        let flags = ["-cacert=ca.crt", "-cert=anonymous.crt", "-key=anonymous.key", "-password", PASSWORD];
        let load = Load::start(&urls, mixed.cluster.dir(), &flags).await.unwrap();
        let initial_db_bytes = mixed.member(LAST).status().await.unwrap().db_size();
        Self { patroni, load, mixed, target, initial_db_bytes, disruptions_us: Vec::new() }
    }

    /// Each voter stops once. So Patroni must choose another member from the list, which may be the shadow.
    async fn shadow(&mut self) {
        if self.target == Quorate {
            self.mixed.add_learner(SHADOW, Quorate).await;
            self.mixed.wait_for_shadow(SHADOW).await;
        }
        self.kill_as_leader(0).await;
        self.restart(1, Upstream).await;
        self.check_etcd(LAST).await;
        if self.target == Quorate {
            self.mixed.assert_alive(SHADOW);
            self.mixed.remove(SHADOW).await;
        }
    }

    async fn restart(&mut self, at: usize, flavour: Flavour) {
        self.log(&format!("m{at} restarts as {flavour}"));
        // While etcd stops, its gateway can fail a renewal with code 2, and Patroni then demotes.
        if self.mixed.member(at).flavour() == Upstream {
            self.patroni.wait_for_renewal().await;
        }
        let since_us = now_us();
        self.mixed.terminate(at).await;
        self.end_disruption(since_us).await;
        if self.mixed.member(at).flavour() == flavour {
            self.mixed.launch(&[at]).await;
        } else {
            self.mixed.swap(at, flavour).await;
        }
        self.check_applications().await;
    }

    async fn kill_as_leader(&mut self, at: usize) {
        self.log(&format!("m{at} becomes the leader"));
        let since_us = now_us();
        self.mixed.cluster.transfer_leadership(at).await.unwrap();
        self.end_disruption(since_us).await;
        self.log(&format!("m{at} is killed"));
        let since_us = now_us();
        self.mixed.kill(at);
        self.end_disruption(since_us).await;
        self.mixed.launch(&[at]).await;
        self.check_applications().await;
    }

    async fn end_disruption(&mut self, since_us: u64) {
        self.mixed.cluster.leader().await.unwrap();
        self.disruptions_us.push(since_us..now_us());
        // A client that still waits for a lost request would miss the next step.
        self.load.wait_for_progress().await.unwrap();
    }

    /// Checks all etcd members, and then maintains and restarts the one in slot `at`.
    async fn check_etcd(&mut self, at: usize) {
        self.log(&format!("m{at} is checked"));
        etcd_view::assert_healthy(&self.mixed, self.initial_db_bytes).await;
        etcd_view::compact_and_defragment(&self.mixed, at).await;
        etcd_view::add_and_remove_member(&self.mixed, at).await;
        self.restart(at, Upstream).await;
        etcd_view::assert_healthy(&self.mixed, self.initial_db_bytes).await;
    }

    async fn check_applications(&mut self) {
        self.patroni.assert_still_primary().await;
        self.load.wait_for_progress().await.unwrap();
    }

    fn log(&self, step: &str) {
        println!("{} {}: {step}", now_us(), if self.target == Quorate { "migration" } else { "control" });
    }
}

async fn fill(mixed: &Mixed) {
    let mut client = mixed.leader_client().await;
    let put = |number: usize| TxnOp::put(format!("fill/{number:06}"), vec![b'v'; VALUE_BYTES], None);
    for first in (0..KEYS).step_by(KEYS_PER_TXN) {
        let puts: Vec<_> = (first..first + KEYS_PER_TXN).map(put).collect();
        retry("a transaction", async || client.txn(Txn::new().and_then(puts.clone())).await).await;
    }
}

async fn enable_auth(mixed: &Mixed) {
    let mut root = mixed.leader_client().await;
    add_users(&mut root, "patroni", PASSWORD, "/service/").await;
    // etcd 3.5 may read a stale user until it has committed its batch, which a hash forces.
    for at in 0..VOTERS {
        let mut client = mixed.client(at).await;
        retry("a read", async || client.get("any", None).await).await;
        retry("a hash", async || client.hash().await).await;
    }
    retry("authentication", async || root.auth_enable().await).await;
}
