//! Runs one seed: rounds with requests and faults, and then rounds without faults until the cluster has recovered.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_raft::message::{Kind, Message};
use quorate_wal::EntryKind;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::ELECTION_TICKS;
use crate::change::Change;
use crate::cluster::{Cluster, Options};
use crate::etcd::Library;
use crate::history::Counts;
use crate::node::Input;

/// In a round, each node handles one batch of inputs.
const ROUNDS_PER_TICK: u32 = 4;
const ELECTION_ROUNDS: u32 = ELECTION_TICKS * ROUNDS_PER_TICK;
const FAULT_ROUNDS: u32 = 40 * ELECTION_ROUNDS;
const RECOVERY_ROUNDS: u32 = 100 * ELECTION_ROUNDS;
/// Nodes that can join.
const SPARES: u64 = 3;

/// Panics if a check fails. Without `library`, all nodes are Quorate's.
pub fn simulate(seed: u64, library: Option<&Library>, is_traced: bool, counts: &mut Counts) {
    let mut random = StdRng::seed_from_u64(seed);
    let options = Options {
        voters: pick(&mut random, &[1, 2, 3, 3, 3, 3, 4, 5]),
        pre_vote: random.random(),
        has_large_entries: random.random(),
        saves_commit: random.random(),
    };
    library.inspect(|library| library.configure(seed, options));
    // Node 1 is Quorate's, and node 2 etcd's. The others vary.
    let etcd_share = pick(&mut random, &[0.0, 0.0, 0.4, 0.8]);
    let is_etcd = |id| library.is_some() && (id == 2 || id > 2 && random.random_bool(etcd_share));
    let are_etcd: Vec<_> = (1..=options.voters + SPARES).map(is_etcd).collect();
    let libraries: Vec<_> = are_etcd.iter().map(|is_etcd| library.filter(|_| *is_etcd)).collect();
    let (mut cluster, rates) = (Cluster::new(options, &libraries), Rates::choose(&mut random));
    if is_traced {
        println!("{options:?}\n{rates:?}\netcd: {are_etcd:?}");
        cluster.history.trace = Some(Box::new(|line| println!("{line}")));
    }
    let (network, faults, delivered) = Default::default();
    let mut nemesis = Nemesis { cluster, random, rates, round: 0, network, faults, delivered };
    (0..FAULT_ROUNDS).for_each(|_| nemesis.run_round());
    nemesis.recover();
    let delivered = nemesis.delivered.into_iter().map(|((kind, is_to_etcd), count)| {
        let direction = if is_to_etcd { "from Quorate to Etcd" } else { "from Etcd to Quorate" };
        (format!("{:?} {direction}", Kind::try_from(kind).unwrap_or_default()), count)
    });
    delivered
        .chain(nemesis.cluster.history.counts)
        .for_each(|(event, count)| *counts.entry(event).or_default() += count);
}

struct Nemesis<'a> {
    cluster: Cluster<'a>,
    random: StdRng,
    rates: Rates,
    round: u32,
    /// Messages by the round of their arrival.
    network: BTreeMap<u32, Vec<Message>>,
    /// The round in which each fault of each node ends.
    faults: BTreeMap<(u64, Fault), u32>,
    /// Counts the messages between the implementations, by kind and by whether etcd receives them.
    delivered: BTreeMap<(i32, bool), u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// Reaches only the other nodes with this fault.
    Partitioned,
    CannotSendTo(u64),
    StalledClock,
    StalledDisk,
    StalledApply,
}

/// Probabilities. Each seed has its own, because a frequent fault hides the states that others lead to.
#[derive(Debug, Default)]
struct Rates {
    // For each message:
    loss: f64,
    delay: f64,
    duplicate: f64,
    // For each round:
    write: f64,
    read: f64,
    change: f64,
    transfer: f64,
    purge: f64,
    fault: f64,
    /// For each election and each commit: that a fault hits the leader just then.
    leader_fault: f64,
}

impl Rates {
    fn choose(random: &mut StdRng) -> Self {
        Self {
            loss: pick(random, &[0.0, 0.02, 0.15]),
            delay: pick(random, &[0.0, 0.02, 0.2]),
            duplicate: pick(random, &[0.0, 0.05]),
            write: pick(random, &[0.02, 0.1, 0.2]),
            read: pick(random, &[0.02, 0.2]),
            change: pick(random, &[0.0, 0.03, 0.2]),
            transfer: pick(random, &[0.0, 0.02, 0.1]),
            purge: pick(random, &[0.0, 0.01, 0.1]),
            fault: pick(random, &[0.01, 0.04, 0.1]),
            leader_fault: pick(random, &[0.0, 0.1, 0.6]),
        }
    }
}

impl Nemesis<'_> {
    fn run_round(&mut self) {
        self.round += 1;
        self.faults.retain(|_, end| *end > self.round);
        self.network.remove(&self.round).into_iter().flatten().for_each(|message| self.deliver(message));
        self.make_requests();
        if let Some(id) = self.choose_node(self.rates.fault) {
            self.inject_fault(id);
        }
        (1..=self.cluster.machines.len() as u64).for_each(|id| self.run_node(id));
    }

    /// Ends all faults, and cuts the removed nodes off. Every member must then apply and read a new entry.
    fn recover(&mut self) {
        self.cluster.history.note(format_args!("the faults end"));
        self.rates = Rates { write: 0.2, read: 0.5, ..Rates::default() };
        self.faults.clear();
        let before = self.cluster.history.commit_index();
        for _ in 0..RECOVERY_ROUNDS {
            let Cluster { history, machines, .. } = &self.cluster;
            let membership = history.membership(u64::MAX);
            let has_recovered = |id| machines[id].node.status.applied > before && history.reads.get(id) > Some(&before);
            if membership.members.keys().all(has_recovered) {
                return;
            }
            self.faults.extend(membership.removed.iter().map(|id| ((*id, Fault::Partitioned), u32::MAX)));
            self.run_round();
        }
        panic!("progress: not every member applies and reads an entry after {before}");
    }

    fn make_requests(&mut self) {
        if let Some(id) = self.choose_node(self.rates.write) {
            let data = Bytes::copy_from_slice(&(self.round as u16).to_le_bytes());
            self.cluster.give(id, Input::Propose(EntryKind::Normal, data));
        }
        if let Some(id) = self.choose_node(self.rates.read) {
            let context = self.cluster.history.start_read();
            self.cluster.give(id, Input::Read(context));
        }
        if let Some(id) = self.choose_node(self.rates.change) {
            let data = pick(&mut self.random, &Change::ALL).encode(self.any_node());
            self.cluster.give(id, Input::Propose(EntryKind::ConfChange, data));
        }
        if let Some(id) = self.choose_node(self.rates.transfer) {
            let target = self.any_node();
            self.cluster.give(id, Input::Transfer(target));
        }
        if let Some(id) = self.choose_node(self.rates.purge) {
            self.cluster.give(id, Input::Purge);
        }
    }

    fn inject_fault(&mut self, id: u64) {
        let faults: &[Fault] = match self.random.random_range(0..10) {
            0..3 => return self.cluster.crash(id),
            3..6 => &[Fault::Partitioned],
            // A leader then doesn't notice that it is deposed.
            6 => &[Fault::Partitioned, Fault::StalledClock],
            7 => &[Fault::CannotSendTo(self.any_node())],
            8 => &[Fault::StalledDisk],
            _ => &[Fault::StalledApply],
        };
        let rounds = self.random.random_range(1..4 * ELECTION_ROUNDS);
        self.cluster.history.note(format_args!("{id} has {faults:?} for {rounds} rounds"));
        self.faults.extend(faults.iter().map(|fault| ((id, *fault), self.round + rounds)));
    }

    fn run_node(&mut self, id: u64) {
        if !self.has(id, Fault::StalledDisk) {
            self.cluster.machine(id).node.sync(pick(&mut self.random, &[0, 1, usize::MAX, usize::MAX]));
        }
        if !self.has(id, Fault::StalledApply) {
            self.cluster.give(id, Input::Apply(pick(&mut self.random, &[1, u64::MAX])));
        }
        if !self.has(id, Fault::StalledClock) && (self.round + id as u32).is_multiple_of(ROUNDS_PER_TICK) {
            self.cluster.give(id, Input::Tick { random: self.random.random() });
        }
        let before = self.cluster.machine(id).node.status;
        self.cluster.run(id).into_iter().for_each(|message| self.send(message));
        let node = &self.cluster.machine(id).node;
        let has_news = node.is_leader() && (before.leader != id || before.commit < node.status.commit);
        if has_news && self.random.random_bool(self.rates.leader_fault) {
            self.inject_fault(id);
        }
    }

    fn send(&mut self, message: Message) {
        if self.random.random_bool(self.rates.duplicate) {
            let delay = self.random.random_range(1..8 * ELECTION_ROUNDS);
            self.network.entry(self.round + delay).or_default().push(message.clone());
        }
        let longest = pick(&mut self.random, &[ROUNDS_PER_TICK, 3 * ELECTION_ROUNDS]);
        let delay = if self.random.random_bool(self.rates.delay) { self.random.random_range(2..=longest) } else { 1 };
        self.network.entry(self.round + delay).or_default().push(message);
    }

    fn deliver(&mut self, message: Message) {
        let Message { from, to, kind, .. } = message;
        let is_lost = self.has(from, Fault::Partitioned) != self.has(to, Fault::Partitioned)
            || self.has(from, Fault::CannotSendTo(to))
            || self.random.random_bool(self.rates.loss);
        if message.kind() == Kind::Snap {
            let index = (!is_lost).then(|| message.snapshot_position().index);
            self.cluster.give(from, Input::SnapshotSent { to, index });
        }
        if !is_lost {
            let [is_from_etcd, is_to_etcd] = [from, to].map(|id| self.cluster.machine(id).library.is_some());
            if is_from_etcd != is_to_etcd {
                *self.delivered.entry((kind, is_to_etcd)).or_default() += 1;
            }
            self.cluster.give(to, Input::Step(message));
        } else if self.random.random_bool(0.2) {
            self.cluster.give(from, Input::Unreachable(to));
        }
    }

    /// Returns a node with this probability. It prefers leaders.
    fn choose_node(&mut self, probability: f64) -> Option<u64> {
        self.random.random_bool(probability).then(|| {
            let id = self.any_node();
            let leader = self.cluster.machine(id).node.status.leader;
            if leader != 0 && self.random.random() { leader } else { id }
        })
    }

    fn any_node(&mut self) -> u64 {
        self.random.random_range(1..=self.cluster.machines.len() as u64)
    }

    fn has(&self, id: u64, fault: Fault) -> bool {
        self.faults.contains_key(&(id, fault))
    }
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_without_etcd_nodes_are_safe_under_faults_and_recover() {
        for seed in 1..=300 {
            println!("seed {seed}");
            simulate(seed, None, false, &mut Counts::new());
        }
    }
}
