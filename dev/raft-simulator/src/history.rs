//! Checks Raft's safety properties against everything that any node has done so far, including crashed nodes.

use std::collections::BTreeMap;
use std::fmt::Arguments;

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_proto::raftpb;
use quorate_raft::message::{Kind, Message};
use quorate_wal::{Entry, EntryKind};

use crate::change::Membership;
use crate::node::{Node, Status};

/// How often each event has happened. It shows what the seeds have reached.
pub type Counts = BTreeMap<String, u64>;

#[derive(Default)]
pub struct History {
    pub counts: Counts,
    /// Receives a line for each event.
    pub trace: Option<Trace>,
    /// Each node's highest read index.
    pub reads: BTreeMap<u64, u64>,
    /// The committed log, with the term in which each entry was first seen committed.
    committed: Vec<(Entry, u64)>,
    /// By the index of the change that has led to it.
    memberships: BTreeMap<u64, Membership>,
    /// Each entry ever written, with the position before it.
    written: BTreeMap<Position, (Entry, Position)>,
    /// By term.
    leaders: BTreeMap<u64, u64>,
    /// By term and voter.
    votes: BTreeMap<(u64, u64), u64>,
    started_reads: u32,
}

pub type Trace = Box<dyn Fn(Arguments)>;

impl History {
    pub fn new(bootstrap: &[Entry]) -> Self {
        let mut history = Self { memberships: [(0, Membership::default())].into(), ..Self::default() };
        bootstrap.iter().for_each(|entry| history.commit(entry, 0));
        Self { counts: Counts::new(), ..history }
    }

    pub fn on_append(&mut self, node: &Node, entries: &[Entry]) {
        let (id, first) = (node.id, entries[0].position.index);
        assert!(first > node.status.commit, "state machine safety: node {id} replaces committed entry {first}");
        let mut previous = node.written.position(first - 1);
        for entry in entries {
            let known = self.written.entry(entry.position).or_insert_with(|| (entry.clone(), previous));
            assert!(known.0 == *entry && known.1 == previous, "log matching: node {id} differs at {}", entry.position);
            previous = entry.position;
        }
        self.note(format_args!("{id} writes entries {first}..={}", previous.index));
    }

    /// Checks a node's new status, and stores it there.
    pub fn on_status(&mut self, node: &mut Node, status: Status) {
        let (id, Status { term, leader, commit, applied }) = (node.id, status);
        let before = std::mem::replace(&mut node.status, status);
        if (term, leader, commit) != (before.term, before.leader, before.commit) {
            self.note(format_args!("{id} has term {term}, leader {leader}, commit {commit}"));
        }
        if self.trace.is_some() && self.membership(applied) != self.membership(before.applied) {
            let [voters, learners] = [true, false].map(|are_voters| self.membership(applied).ids(are_voters));
            self.note(format_args!("{id} has voters {voters:?}, learners {learners:?}"));
        }
        assert!(term >= before.term && commit >= before.commit, "node {id} lowers its term or its commit index");
        for entry in &node.written.entries[before.commit as usize..commit as usize] {
            match self.committed.get(entry.position.index as usize - 1) {
                Some((known, _)) => {
                    assert!(known == entry, "state machine safety: node {id} commits {}", entry.position)
                }
                None => self.commit(entry, term),
            }
        }
        if leader != 0 {
            assert!(
                *self.leaders.entry(term).or_insert(leader) == leader,
                "election safety: two leaders of term {term}"
            );
        }
        if node.is_leader() {
            self.check_leader(node);
        }
    }

    fn check_leader(&self, Node { id, status, written, .. }: &Node) {
        // Log matching covers the entries before it.
        if let Some((entry, _)) = self.committed.iter().rfind(|(_, term)| *term <= status.term) {
            assert!(written.contains(entry), "leader completeness: leader {id} lacks {}", entry.position);
        }
        // The quorums of memberships that are further apart needn't overlap.
        let changes = written.entries[status.applied as usize..].iter().filter(|entry| entry.kind != EntryKind::Normal);
        assert!(changes.count() <= 1, "membership: leader {id} is two changes behind its log");
    }

    pub fn on_send(&mut self, node: &Node, message: &Message) {
        let &Message { from, to, term, reject, .. } = message;
        if self.trace.is_some() && from != to {
            self.note(format_args!("{from} -> {to} {}", describe(message)));
        }
        let candidate = match message.kind() {
            Kind::Vote => from,
            Kind::VoteResp if !reject => to,
            _ => return,
        };
        let first = *self.votes.entry((term, from)).or_insert(candidate);
        assert!(first == candidate, "election safety: node {from} votes twice in term {term}");
        let is_durable = node.synced.term > term || (node.synced.term, node.synced.vote) == (term, candidate);
        assert!(is_durable, "durability: node {from} sends an unsynced vote in term {term}");
    }

    /// Returns a unique context that has the lowest correct read index.
    pub fn start_read(&mut self) -> Bytes {
        self.started_reads += 1;
        [self.commit_index() as u32, self.started_reads].map(u32::to_le_bytes).concat().into()
    }

    pub fn on_read(&mut self, id: u64, context: &[u8], index: u64) {
        let lowest = u32::from_le_bytes(*context.first_chunk().expect("a read's context is intact"));
        self.note(format_args!("{id} reads at index {index}"));
        assert!(index >= lowest.into(), "read index: node {id} gets {index}, but {lowest} was committed before");
        self.reads.entry(id).and_modify(|highest| *highest = index.max(*highest)).or_insert(index);
        self.count("reads");
    }

    pub fn commit_index(&self) -> u64 {
        self.committed.len() as u64
    }

    /// Returns the membership of a node that has applied the log through `index`.
    pub fn membership(&self, index: u64) -> &Membership {
        self.memberships.range(..=index).next_back().expect("index 0 has a membership").1
    }

    pub fn valid_changes(&self, after: u64, through: u64) -> impl Iterator<Item = &Entry> {
        self.memberships.range(after + 1..through + 1).map(|(index, _)| &self.committed[*index as usize - 1].0)
    }

    pub fn snapshot(&self, Position { term, index }: Position) -> Box<raftpb::Snapshot> {
        let [voters, learners] = [true, false].map(|are_voters| self.membership(index).ids(are_voters));
        let conf_state = Some(raftpb::ConfState { voters, learners, ..Default::default() });
        let metadata = raftpb::SnapshotMetadata { conf_state, index: Some(index), term: Some(term) };
        Box::new(raftpb::Snapshot { data: None, metadata: Some(metadata) })
    }

    /// Returns the contents of a snapshot.
    pub fn entries_through(&self, last: Position) -> Vec<Entry> {
        let entries: Vec<_> = self.committed.iter().take(last.index as usize).map(|(entry, _)| entry.clone()).collect();
        let is_committed = entries.last().is_some_and(|entry| entry.position == last);
        assert!(is_committed, "state machine safety: a snapshot ends at {last}, which isn't committed");
        entries
    }

    pub fn count(&mut self, event: impl Into<String>) {
        *self.counts.entry(event.into()).or_default() += 1;
    }

    pub fn note(&self, line: Arguments) {
        if let Some(trace) = &self.trace {
            trace(line);
        }
    }

    fn commit(&mut self, entry: &Entry, term: u64) {
        self.committed.push((entry.clone(), term));
        if entry.kind == EntryKind::ConfChange {
            let mut membership = self.membership(u64::MAX).clone();
            if let Some(change) = membership.apply(&entry.data) {
                self.memberships.insert(entry.position.index, membership);
                self.count(format!("{change:?}"));
            }
        }
    }
}

fn describe(message: &Message) -> String {
    let Message { term, index, commit, entries, reject, .. } = message;
    let details = match message.kind() {
        kind @ (Kind::Prop | Kind::ReadIndex) => return format!("{kind:?}"),
        Kind::App => format!(", {} after {}, commit {commit}", entries.len(), message.position()),
        Kind::AppResp | Kind::ReadIndexResp => format!(", index {index}"),
        Kind::Vote | Kind::PreVote => format!(", last {}", message.position()),
        Kind::Snap => format!(", through {}", message.snapshot_position()),
        _ => String::new(),
    };
    format!("{:?} term {term}{details}{}", message.kind(), if *reject { ", rejected" } else { "" })
}
