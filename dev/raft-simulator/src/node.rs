//! What both Raft implementations have around them: a disk that loses unsynced writes, and queues of messages.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_raft::message::Message;
use quorate_wal::{Entry, EntryKind};

use crate::history::History;

/// A running Raft implementation.
pub trait Process {
    /// Handles a batch of inputs, and updates `node` with the results.
    fn run(&mut self, inputs: Vec<Input>, node: &mut Node, history: &mut History);
}

pub enum Input {
    Step(Message),
    Tick {
        random: u32,
    },
    Propose(EntryKind, Bytes),
    Read(Bytes),
    Transfer(u64),
    Unreachable(u64),
    SnapshotSent {
        to: u64,
        index: Option<u64>,
    },
    /// Applies at most this many committed entries.
    Apply(u64),
    Purge,
}

#[derive(Default)]
pub struct Node {
    pub id: u64,
    pub status: Status,
    pub written: Disk,
    pub synced: Disk,
    pub outbox: Vec<Message>,
    /// Groups of writes that become durable together, each with the messages that wait for it.
    unsynced: VecDeque<(Vec<Write>, Vec<Message>)>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub struct Status {
    pub term: u64,
    pub leader: u64,
    pub commit: u64,
    pub applied: u64,
}

#[derive(Clone, Default)]
pub struct Disk {
    pub term: u64,
    pub vote: u64,
    pub commit: u64,
    pub applied: u64,
    /// Raft sees only the entries after this index. The others stand for the state machine.
    pub purged: u64,
    pub entries: Vec<Entry>,
}

#[derive(Clone)]
pub enum Write {
    Vote {
        term: u64,
        vote: u64,
    },
    Commit(u64),
    Append(Vec<Entry>),
    /// Has all entries that the snapshot covers.
    Install(Vec<Entry>),
    Purge(u64),
}

impl Node {
    pub fn new(id: u64, disk: Disk) -> Self {
        let status = Status { term: disk.term, leader: 0, commit: disk.applied, applied: disk.applied };
        Self { id, status, written: disk.clone(), synced: disk, ..Self::default() }
    }

    pub fn write(&mut self, writes: Vec<Write>, history: &mut History) {
        for write in &writes {
            if let Write::Append(entries) = write {
                history.on_append(self, entries);
            }
            self.written.write(write.clone());
        }
        self.unsynced.push_back((writes, Vec::new()));
    }

    /// Installs a snapshot as Quorate's store does: durably, and ahead of the WAL's unsynced term.
    pub fn install(&mut self, entries: Vec<Entry>) {
        for (writes, _) in &mut self.unsynced {
            writes.retain(|write| matches!(write, Write::Vote { .. }));
        }
        self.written.write(Write::Install(entries.clone()));
        self.synced.write(Write::Install(entries));
    }

    pub fn send_after_sync(&mut self, message: Message) {
        self.unsynced.back_mut().map_or(&mut self.outbox, |(_, waiting)| waiting).push(message);
    }

    /// Makes the oldest groups of writes durable.
    pub fn sync(&mut self, groups: usize) {
        for (writes, messages) in self.unsynced.drain(..groups.min(self.unsynced.len())) {
            writes.into_iter().for_each(|write| self.synced.write(write));
            self.outbox.extend(messages);
        }
    }

    pub fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    pub fn is_leader(&self) -> bool {
        self.status.leader == self.id
    }
}

impl Disk {
    pub fn position(&self, index: u64) -> Position {
        self.entries[..index as usize].last().map(|entry| entry.position).unwrap_or_default()
    }

    pub fn contains(&self, entry: &Entry) -> bool {
        self.entries.get(entry.position.index as usize - 1) == Some(entry)
    }

    fn write(&mut self, write: Write) {
        match write {
            Write::Vote { term, vote } => (self.term, self.vote) = (term, vote),
            Write::Commit(index) => self.commit = self.commit.max(index),
            Write::Append(new) => drop(self.entries.splice(new[0].position.index as usize - 1.., new)),
            Write::Install(entries) => {
                self.entries = entries;
                self.write(Write::Purge(self.entries.len() as u64));
            }
            Write::Purge(index) => (self.purged, self.applied, self.commit) = (index, index, self.commit.max(index)),
        }
    }
}
