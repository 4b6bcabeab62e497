//! Seeded tests of Raft's invariants under membership changes, crashes, partitions and a lossy network.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_consensus::Member;
use quorate_format::position::Position;
use quorate_proto::raftpb;
use quorate_wal::{Entry, EntryKind, HardState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Action, Log, Raft, Settings};
use crate::message::{Kind, Message, entry_from_wire, entry_to_wire};

const MEMBERS: u64 = 5;

/// The commit index is never saved, which is the worst that a crash can do to it.
#[derive(Clone, Default)]
struct Disk {
    state: HardState,
    entries: Vec<Entry>,
    snapshot: Position,
}

struct Node {
    raft: Raft,
    written: Disk,
    synced: Disk,
    after_sync: Vec<Message>,
    side: bool,
}

#[derive(Default)]
struct Cluster {
    nodes: BTreeMap<u64, Node>,
    network: Vec<Message>,
    committed: Vec<Entry>,
    leaders: BTreeMap<u64, u64>,
    reads: usize,
    snapshots: usize,
}

/// A change turns a learner into a voter, or a voter into a learner. Two voters stay: as in etcd, a sole survivor that
/// misses the commit of the other's removal has no quorum.
fn members_after(entries: &[Entry]) -> Vec<Member> {
    let mut voters = BTreeSet::from([1, 2, 3]);
    for id in entries.iter().filter(|entry| entry.kind != EntryKind::Normal).map(|entry| u64::from(entry.data[0])) {
        if !voters.insert(id) && voters.len() > 2 {
            voters.remove(&id);
        }
    }
    (1..=MEMBERS).map(|id| Member { id, peer_urls: Vec::new(), is_learner: !voters.contains(&id) }).collect()
}

impl Node {
    fn start(id: u64, disk: Disk) -> Self {
        let (applied, rest) = disk.entries.split_at(disk.snapshot.index as usize);
        let mut log = Log::new(disk.snapshot);
        rest.iter().for_each(|entry| log.push(entry));
        let raft =
            Raft::new(Settings { id, election_ticks: 5, pre_vote: true }, disk.state, log, members_after(applied));
        Self { raft, written: disk.clone(), synced: disk, after_sync: Vec::new(), side: false }
    }

    fn apply(&mut self, index: u64) {
        self.raft.on_applied(index, members_after(&self.written.entries[..index as usize]));
    }
}

impl Cluster {
    fn step(&mut self, random: &mut StdRng, has_faults: bool) {
        let (id, other) = (random.random_range(1..=MEMBERS), random.random_range(1..=MEMBERS));
        let node = self.nodes.get_mut(&id).unwrap();
        match random.random_range(0..if has_faults { 1000 } else { 950 }) {
            0..700 => return self.deliver(random, has_faults),
            700..850 => {
                node.synced = node.written.clone();
                self.network.append(&mut node.after_sync);
            }
            850..900 => node.apply(random.random_range(node.raft.log.applied()..=node.raft.log.commit())),
            900..950 => node.raft.tick(random.random()),
            950..960 => _ = node.raft.propose(EntryKind::Normal, random.random::<u64>().to_string().into()),
            960..975 => _ = node.raft.propose(EntryKind::ConfChange, vec![other as u8].into()),
            975..985 if node.raft.leader() != 0 => node.raft.read_index(self.committed.len().to_string().into()),
            985..990 => node.raft.transfer_leadership(other),
            990..993 => node.written.snapshot = node.raft.purge(u64::MAX).unwrap_or(node.written.snapshot),
            993..997 => node.side = !node.side,
            997.. => *node = Node::start(id, node.synced.clone()),
            _ => {}
        }
        self.execute(id);
    }

    fn deliver(&mut self, random: &mut StdRng, has_faults: bool) {
        if self.network.is_empty() {
            return;
        }
        let message = self.network.swap_remove(random.random_range(0..self.network.len()));
        let (from, to) = (message.from, message.to);
        let is_lost = has_faults && (self.nodes[&from].side != self.nodes[&to].side || random.random_bool(0.05));
        if message.kind() == Kind::Snap {
            let index = Some(message.snapshot_position().index).filter(|_| !is_lost);
            self.nodes.get_mut(&from).unwrap().raft.on_snapshot_sent(to, index);
        }
        let raft = &mut self.nodes.get_mut(&to).unwrap().raft;
        match message.kind() {
            _ if is_lost && from != to => {}
            Kind::Prop => {
                message.entries.into_iter().map(entry_from_wire).for_each(|e| _ = raft.propose(e.kind, e.data))
            }
            _ => raft.step(message),
        }
        self.execute(to);
    }

    fn execute(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).unwrap();
        for action in node.raft.take_actions() {
            let disk = &mut node.written;
            match action {
                Action::SaveVote { term, vote } => (disk.state.term, disk.state.vote) = (term, vote),
                Action::Append(new) => drop(disk.entries.splice(new[0].position.index as usize - 1.., new)),
                Action::Install(position) => {
                    (disk.entries, disk.snapshot) = (self.committed[..position.index as usize].to_vec(), position);
                    node.apply(position.index);
                    self.snapshots += 1;
                }
                Action::Send(message) => self.network.push(message),
                Action::SendAfterSync(message) => node.after_sync.push(message),
                Action::SendEntries { message, last } => {
                    let entries = disk.entries[message.index as usize..last as usize].iter().cloned();
                    self.network.push(Message { entries: entries.map(entry_to_wire).collect(), ..message });
                }
                Action::SendSnapshot(message) => {
                    let Position { term, index } = disk.snapshot;
                    let metadata = raftpb::SnapshotMetadata { conf_state: None, index: Some(index), term: Some(term) };
                    let snapshot = raftpb::Snapshot { data: None, metadata: Some(metadata) };
                    self.network.push(Message { snapshot: Some(Box::new(snapshot)), ..message });
                }
                Action::Read { context, index } => {
                    assert!(index >= str::from_utf8(&context).unwrap().parse().unwrap(), "stale read index");
                    self.reads += 1;
                }
                Action::ReportLoss { .. } => panic!("member {id} has lost acknowledged entries"),
            }
        }
        if node.raft.is_leader() {
            assert_eq!(*self.leaders.entry(node.raft.term).or_insert(id), id, "two leaders in one term");
        }
        let committed = &node.written.entries[..node.raft.log.commit() as usize];
        assert!(committed.iter().zip(&self.committed).all(|(own, first)| own == first), "committed entries differ");
        self.committed.extend(committed.iter().skip(self.committed.len()).cloned());
    }

    fn describe(&self) -> Vec<String> {
        let line = |Node { raft, .. }: &Node| {
            let (term, leader, voters) = (raft.term, raft.leader(), raft.voters());
            format!(
                "term {term}, leader {leader}, voters {voters:?}, commit {}, last {}",
                raft.log.commit(),
                raft.log.last()
            )
        };
        self.nodes.values().map(line).collect()
    }

    /// Runs without faults until all members have applied a new entry.
    fn recovers(&mut self, random: &mut StdRng) -> bool {
        let before = self.committed.len() as u64;
        (0..200).any(|_| {
            for id in 1..=MEMBERS {
                self.nodes.get_mut(&id).unwrap().raft.propose(EntryKind::Normal, Bytes::new());
                self.execute(id);
            }
            (0..500).for_each(|_| self.step(random, false));
            self.nodes.values().all(|node| node.raft.log.applied() > before)
        })
    }
}

#[test]
fn committed_entries_and_read_indexes_survive_faults_and_membership_changes() {
    let (mut changes, mut reads, mut snapshots) = (0, 0, 0);
    for seed in 0..100 {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let nodes = (1..=MEMBERS).map(|id| (id, Node::start(id, Disk::default()))).collect();
        let mut cluster = Cluster { nodes, ..Cluster::default() };
        (0..20_000).for_each(|_| cluster.step(&mut random, true));
        assert!(cluster.recovers(&mut random), "no progress after the faults: {:#?}", cluster.describe());
        changes += cluster.committed.iter().filter(|entry| entry.kind != EntryKind::Normal).count();
        (reads, snapshots) = (reads + cluster.reads, snapshots + cluster.snapshots);
    }
    assert!(changes.min(reads).min(snapshots) > 100, "{changes} changes, {reads} reads, {snapshots} snapshots");
}
