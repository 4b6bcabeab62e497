//! Random disasters. A seed draws writes, backups, outages of the recorder, wiped disks, clones, recoveries,
//! fail-backs and wrong clocks. After each restore, the data must be the last that was stored, at a revision above all
//! that clients have seen.
//!
//! `QUORATE_E2E_SEED=7` replays a run, and `QUORATE_E2E_ROUNDS=1000` makes it longer.

use std::collections::BTreeMap;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::cli::Fixture;
use super::undo::{contents, endpoints, write};
use crate::recovery::losses::env_number;

/// The keys at a revision.
#[derive(Clone, Default)]
struct State {
    revision: i64,
    keys: BTreeMap<String, String>,
}

struct World {
    flavour: Flavour,
    random: StdRng,
    fixture: Fixture,
    /// Only member 0 runs. Member 1 joins before a forced recovery.
    cluster: Cluster,
    /// The stopped cluster that the last restore has replaced.
    replaced: Option<Cluster>,
    recorder: Option<Process>,
    timeline: String,
    live: State,
    /// The restorable states of this timeline since its last backup, oldest first.
    stored: Vec<State>,
    /// Whether another timeline has written to the store since the last recovery.
    has_second_end: bool,
    /// The backups of clusters that have started empty. No recovery replaces them, so the user deletes them.
    unrelated_backups: Vec<String>,
    highest_seen: i64,
}

#[tokio::test]
async fn every_restore_of_quorate_gives_the_last_stored_state() {
    run(Flavour::Quorate, &[]).await;
}

#[tokio::test]
async fn every_restore_of_etcd_gives_the_last_stored_state() {
    run(Flavour::Upstream, &[]).await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn every_restore_gives_the_last_stored_state_despite_wrong_clocks() {
    let clocks = ["+0", "-2d", "+2d"];
    tokio::join!(run(Flavour::Quorate, &clocks), run(Flavour::Upstream, &clocks));
}

/// Each round's commands get one of the `clocks`.
async fn run(flavour: Flavour, clocks: &[&'static str]) {
    let seed = env_number("QUORATE_E2E_SEED", rand::random());
    println!("{flavour:?}: QUORATE_E2E_SEED={seed}");
    let mut world = World {
        flavour,
        random: StdRng::seed_from_u64(seed),
        fixture: Fixture::new(),
        cluster: bootstrap(flavour).await,
        replaced: None,
        recorder: None,
        timeline: String::new(),
        live: State { revision: 1, ..State::default() },
        stored: Vec::new(),
        has_second_end: false,
        unrelated_backups: Vec::new(),
        highest_seen: 0,
    };
    world.back_up().await;
    for round in 0..env_number("QUORATE_E2E_ROUNDS", 12) {
        world.write(round).await;
        let (event, clock) = (world.random.random_range(0..10), clocks.choose(&mut world.random));
        clock.iter().for_each(|offset| world.fixture.shift_clock(offset));
        let World { timeline, live: State { revision, .. }, .. } = &world;
        println!("{flavour:?}, round {round}: event {event} with clock {clock:?} on timeline {timeline} at {revision}");
        match event {
            0 => world.back_up().await,
            1 if world.recorder.take().is_some() => {}
            1 | 2 => world.record().await,
            3 => world.add_second_end(round).await,
            4 if flavour == Flavour::Quorate => world.force().await,
            5 => world.restore_earlier_state().await,
            6 => world.fail_back().await,
            _ => world.restore_last_state().await,
        }
    }
    world.restore_last_state().await;
}

async fn bootstrap(flavour: Flavour) -> Cluster {
    let mut cluster = Cluster::builder(flavour, 2).prepare().unwrap();
    cluster.launch_first(1).await.unwrap();
    cluster
}

impl World {
    async fn write(&mut self, round: u64) {
        let (key, value) = (format!("key{}", self.random.random_range(0..6)), round.to_string());
        let word = match self.live.keys.remove(&key).is_some() && self.random.random_bool(0.4) {
            true => key,
            false => format!("{key}={}", self.live.keys.entry(key.clone()).or_insert(value)),
        };
        self.live.revision = write(&mut self.cluster.members()[0].client().await.unwrap(), &word).await;
        self.highest_seen = self.highest_seen.max(self.live.revision);
        if self.recorder.is_some() {
            self.await_recorder().await;
        }
    }

    /// Returns the flag that a user needs only if the store has several live ends.
    fn choice(&self) -> String {
        if self.has_second_end { format!("--timeline={}", self.timeline) } else { String::new() }
    }

    async fn await_recorder(&mut self) {
        self.fixture.wait_for_verify(&format!("{} --at-revision={}", self.choice(), self.live.revision)).await;
        self.stored.push(self.live.clone());
    }

    async fn record(&mut self) {
        if self.recorder.is_none() {
            // An earlier recorder has logged that it is watching.
            std::fs::write(self.fixture.path("recorder.log"), "").unwrap();
            self.recorder = Some(self.fixture.record(&format!("{} --interval-ms=100", endpoints(&self.cluster))).await);
        }
        self.await_recorder().await;
    }

    async fn back_up(&mut self) {
        let take = format!("take --keep-last={} {}", self.random.random_range(1..3), endpoints(&self.cluster));
        let report = self.fixture.succeeds(&take).await;
        assert_eq!(report["liveTimelines"].as_u64() > Some(1), self.has_second_end, "{report}");
        report["backup"]["timeline"].as_str().unwrap_or_default().clone_into(&mut self.timeline);
        self.stored = vec![self.live.clone()];
    }

    /// Backs up a clone or a cluster that has started empty, while this one goes on.
    async fn add_second_end(&mut self, round: u64) {
        let is_clone = self.random.random();
        let other = match is_clone {
            true => self.restore(&self.choice()).await.0,
            false => bootstrap(self.flavour).await,
        };
        let report = self.fixture.succeeds(&format!("take --keep-last=1 {}", endpoints(&other))).await;
        self.unrelated_backups.extend(report["backup"]["id"].as_str().filter(|_| !is_clone).map(str::to_owned));
        self.has_second_end = true;
        self.write(round).await;
        self.back_up().await;
    }

    /// Starts the replaced cluster from its old disk. A user who ignores the comparison gets a second end.
    async fn fail_back(&mut self) {
        let Some(mut old) = self.replaced.take() else { return };
        old.launch(0).unwrap();
        old.member(0).ready().await.unwrap();
        let compared = self.fixture.succeeds(&format!("compare {}", endpoints(&old))).await;
        assert_eq!(compared["compared"]["best"], "store", "{compared}");
        if self.random.random() {
            write(&mut old.members()[0].client().await.unwrap(), "stale=1").await;
            self.fixture.succeeds(&format!("take --keep-last=1 {}", endpoints(&old))).await;
            self.has_second_end = true;
        }
    }

    /// Loses the quorum with a second member, and goes on without it.
    async fn force(&mut self) {
        self.recorder = None;
        self.record().await;
        self.cluster.add(1).await.unwrap();
        self.cluster.launch(1).unwrap();
        self.cluster.member(1).ready().await.unwrap();
        self.cluster.transfer_leadership(1).await.unwrap();
        self.cluster.kill_all().unwrap();
        self.cluster.member(0).flag("--force-new-cluster");
        self.cluster.launch(0).unwrap();
        self.cluster.member(0).ready().await.unwrap();
        self.check_recovered(self.live.clone()).await;
        // The recorder goes on, and finds the new timeline by itself.
        self.fixture.wait_for_verify(&format!("--at-revision={}", self.live.revision)).await;
        self.stored = vec![self.live.clone()];
        self.restore_last_state().await;
    }

    async fn restore_earlier_state(&mut self) {
        let state = self.stored[self.random.random_range(0..self.stored.len())].clone();
        self.recover(&format!("{} --at-revision={}", self.choice(), state.revision), state).await;
    }

    async fn restore_last_state(&mut self) {
        if self.has_second_end {
            assert!(self.fixture.fails("verify --latest", "BackupAmbiguous").await.contains("--timeline"));
        }
        self.recover(&self.choice(), self.stored.last().unwrap().clone()).await;
    }

    async fn recover(&mut self, choice: &str, expected: State) {
        self.recorder = None;
        self.cluster.kill_all().unwrap();
        let (restored, timeline) = self.restore(choice).await;
        (self.replaced, self.timeline) = (Some(std::mem::replace(&mut self.cluster, restored)), timeline);
        self.check_recovered(expected).await;
        if self.random.random_bool(0.2) { self.back_up().await } else { self.record().await }
    }

    async fn check_recovered(&mut self, expected: State) {
        for id in std::mem::take(&mut self.unrelated_backups) {
            self.fixture.succeeds(&format!("delete --id={id}")).await;
        }
        let mut client = self.cluster.members()[0].client().await.unwrap();
        let pairs: Vec<_> = expected.keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(contents(&mut client).await, pairs.join(" "));
        let revision = client.status().await.unwrap().header().unwrap().revision();
        assert!(revision > self.highest_seen, "{revision} isn't above {}", self.highest_seen);
        (self.live, self.highest_seen) = (State { revision, ..expected }, revision);
        (self.stored, self.has_second_end) = (Vec::new(), false);
    }

    /// Returns the running cluster, and the name of its timeline.
    async fn restore(&self, choice: &str) -> (Cluster, String) {
        let mut cluster = Cluster::builder(self.flavour, 2).prepare().unwrap();
        let member = &cluster.members()[0];
        let (dir, name, url) = (member.data_dir(), member.name(), member.peer_url());
        let line = format!(
            "restore {choice} --data-dir={} --name={name} --initial-advertise-peer-urls={url} \
             --initial-cluster={name}={url} --initial-cluster-token=always-the-same",
            dir.display()
        );
        let timeline = self.fixture.succeeds(&line).await["restored"]["newClusterId"].as_str().unwrap().to_owned();
        cluster.launch_first(1).await.unwrap();
        (cluster, timeline)
    }
}
