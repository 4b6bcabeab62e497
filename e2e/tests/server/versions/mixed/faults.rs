//! Injects faults into mixed clusters, and checks the history of each round.
//!
//! By default, the three tests share the [`SCHEDULE`]. `QUORATE_E2E_ROUNDS=36` makes each run all of it with every
//! release.

use std::time::Duration;

use futures::{StreamExt, stream};
use quorate_e2e::binaries::Flavour::{self, Quorate, Upstream};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::link::Link;
use rand::seq::IteratorRandom;

use super::workload::{Workload, put_leased};
use super::{Mixed, retry};

const RELEASES: [&str; 3] = ["3.5", "3.6", "3.7"];
const DEFAULT_ROUNDS: usize = 4;
const THINK_TIME: Duration = Duration::from_millis(40);

/// Each fault with each kind of leader.
const SCHEDULE: [(Fault, Flavour); 12] = [
    (Fault::Kill, Upstream),
    (Fault::Pause, Quorate),
    (Fault::Lag, Quorate),
    (Fault::Replace, Upstream),
    (Fault::Partition, Upstream),
    (Fault::KillAll, Quorate),
    (Fault::Lag, Upstream),
    (Fault::Kill, Quorate),
    (Fault::Pause, Upstream),
    (Fault::Partition, Quorate),
    (Fault::Replace, Quorate),
    (Fault::KillAll, Upstream),
];

/// The first three hit the leader, and as many followers as the quorum allows.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Pause,
    Partition,
    KillAll,
    /// A follower of the other kind falls behind until it needs a snapshot.
    Lag,
    /// A follower of the other kind is removed and added again. The leader is killed before the promotion.
    Replace,
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn one_quorate_among_three_stays_linearizable_under_faults() {
    run(1, 3, 0).await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn two_quorates_among_three_stay_linearizable_under_faults() {
    run(2, 3, 1).await;
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn two_quorates_among_five_stay_linearizable_under_faults() {
    run(2, 5, 2).await;
}

/// `share` selects the first release and the first fault.
async fn run(quorates: usize, size: usize, share: usize) {
    let rounds = std::env::var("QUORATE_E2E_ROUNDS").map_or(DEFAULT_ROUNDS, |rounds| rounds.parse().unwrap());
    let rounds: Vec<_> = SCHEDULE.into_iter().cycle().skip(share * DEFAULT_ROUNDS).take(rounds).enumerate().collect();
    for (rounds, release) in rounds.chunks(SCHEDULE.len()).zip(RELEASES.into_iter().cycle().skip(share)) {
        let mut nemesis = Nemesis::start(release, quorates, size).await;
        for &(number, (fault, leader)) in rounds {
            println!("round {number}: {fault:?}, led by {leader}, {quorates} of {size} with etcd {release}");
            nemesis.round(&format!("{number}/"), fault, leader).await;
        }
    }
}

struct Nemesis {
    mixed: Mixed,
    links: Vec<Link>,
}

impl Nemesis {
    async fn start(release: &'static str, quorates: usize, size: usize) -> Self {
        let mut cluster = Cluster::builder(Upstream, size).prepare().unwrap();
        let links = cluster.link_all().await.unwrap();
        // etcd 3.5 ignores this variable, but would reject the flag.
        (0..size).for_each(|at| cluster.member(at).environment("ETCD_SNAPSHOT_CATCHUP_ENTRIES", "50"));
        let mut mixed = Mixed::new(release, cluster).bootstrap(size, &["--snapshot-count=100"]).await;
        for at in 0..quorates {
            mixed.kill(at);
            mixed.swap(at, Quorate).await;
        }
        Self { mixed, links }
    }

    async fn round(&mut self, prefix: &str, fault: Fault, leader: Flavour) {
        let leader = self.pick(|flavour| flavour == leader);
        self.mixed.cluster.transfer_leadership(leader).await.unwrap();
        let workload = Workload::start(&self.mixed, prefix, self.mixed.member(0).connect_options(), THINK_TIME).await;
        workload.compact(&self.mixed).await;
        self.inject(fault, leader, &workload).await;
        workload.wait_for_writes().await;
        workload.finish(&self.mixed).await;
        self.mixed.assert_agreement().await;
    }

    fn pick(&self, is_wanted: impl Fn(Flavour) -> bool) -> usize {
        let slots = self.mixed.slots().into_iter().filter(|&at| is_wanted(self.mixed.member(at).flavour()));
        slots.choose(&mut rand::rng()).unwrap()
    }

    /// Injects a fault, and ends it.
    async fn inject(&mut self, fault: Fault, leader: usize, workload: &Workload) {
        let other = self.pick(|flavour| flavour != self.mixed.member(leader).flavour());
        let (all, mixed) = (self.mixed.slots(), &mut self.mixed);
        let mut minority = all.iter().copied().filter(|&at| at != leader).sample(&mut rand::rng(), all.len() / 2 - 1);
        minority.push(leader);
        match fault {
            Fault::Kill => {
                minority.iter().for_each(|&at| mixed.kill(at));
                workload.wait_for_writes().await;
                mixed.launch(&minority).await;
            }
            Fault::Pause => {
                minority.iter().for_each(|&at| mixed.cluster.member(at).running().unwrap().pause().unwrap());
                workload.wait_for_writes().await;
                minority.iter().for_each(|&at| mixed.cluster.member(at).running().unwrap().resume().unwrap());
            }
            Fault::Partition => self.partition(&minority, workload).await,
            Fault::KillAll => {
                all.iter().for_each(|&at| mixed.kill(at));
                mixed.launch(&all).await;
            }
            Fault::Lag => self.force_snapshot(leader, other).await,
            Fault::Replace => {
                mixed.remove(other).await;
                mixed.add_learner(other, mixed.member(other).flavour()).await;
                mixed.kill(leader);
                mixed.launch(&[leader]).await;
                mixed.promote(other).await;
            }
        }
    }

    /// Separates `minority` from the other members, until those have their own leader and commit writes.
    async fn partition(&self, minority: &[usize], workload: &Workload) {
        let (mut majority, ids) = (self.mixed.slots(), &self.mixed.ids);
        majority.retain(|at| !minority.contains(at));
        for &inside in minority {
            for &outside in &majority {
                self.links[inside].cut_from(ids[&outside]);
                self.links[outside].cut_from(ids[&inside]);
            }
        }
        retry("a leader in the majority", async || {
            let leader = self.mixed.member(majority[0]).status().await.map(|status| status.leader()).ok();
            majority.iter().find(|at| Some(ids[at]) == leader).ok_or(leader)
        })
        .await;
        workload.wait_for_writes().await;
        self.links.iter().for_each(Link::heal);
    }

    /// Keeps `follower` down while a lease expires and the leader purges its Raft log.
    async fn force_snapshot(&mut self, leader: usize, follower: usize) {
        let mixed = &mut self.mixed;
        // etcd 3.5 always keeps 5,000 entries.
        let entries = if (mixed.member(leader).flavour(), mixed.release) == (Upstream, "3.5") { 5500 } else { 300 };
        let count = |mixed: &Mixed| mixed.logged(follower, "applied snapshot");
        let (before, mut client) = (count(mixed), mixed.client(leader).await);
        // An election may get in the way. etcd also keeps its log for 30 s after it has sent a snapshot.
        retry("a snapshot", async || {
            mixed.cluster.transfer_leadership(leader).await.unwrap();
            put_leased(&mut client, "expiring", 2).await;
            mixed.kill(follower);
            let append = |mut client: etcd_client::Client| async move { drop(client.delete("absent", None).await) };
            stream::repeat(client.clone()).take(entries).for_each_concurrent(100, append).await;
            retry("the lease's expiry", async || match client.get("expiring", None).await {
                Ok(found) if found.kvs().is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            })
            .await;
            mixed.launch(&[follower]).await;
            (count(mixed) > before).then_some(()).ok_or("no snapshot")
        })
        .await;
    }
}
