//! Drives [`Raft`] as `server/mixed/src/driver/` does.

use std::sync::LazyLock;

use bytes::Bytes;
use quorate_raft::message::{Kind, Message, entry_from_wire, entry_to_wire};
use quorate_raft::{Action, Log, Raft, Settings};
use quorate_wal::{Entry, EntryKind, HardState};

use crate::ELECTION_TICKS;
use crate::cluster::Options;
use crate::history::History;
use crate::node::{Input, Node, Process, Status, Write};

/// An entry of this size fills a message.
const LARGE_BYTES: usize = 1 << 20;

pub struct Quorate {
    raft: Raft,
    options: Options,
}

impl Quorate {
    pub fn start(options: Options, Node { id, synced: disk, .. }: &Node, history: &History) -> Self {
        let mut log = Log::new(disk.position(disk.purged));
        for entry in &disk.entries[disk.purged as usize..] {
            log.push(&Entry { data: inflate(options, entry.data.clone()), ..*entry });
        }
        log.mark_applied(disk.applied);
        log.mark_committed(disk.commit);
        let settings = Settings { id: *id, election_ticks: ELECTION_TICKS, pre_vote: options.pre_vote };
        let saved = HardState { term: disk.term, vote: disk.vote, ..HardState::default() };
        Self { raft: Raft::new(settings, saved, log, history.membership(disk.applied).members.clone()), options }
    }

    fn handle(&mut self, input: Input, node: &mut Node, history: &mut History) {
        match input {
            Input::Step(message) => self.step(message, node, history),
            Input::Tick { random } => self.raft.tick(random),
            Input::Propose(kind, data) => self.propose(kind, data),
            Input::Read(_) if self.raft.leader() == 0 => {}
            Input::Read(context) => self.raft.read_index(context),
            Input::Transfer(target) => self.raft.transfer_leadership(target),
            Input::Unreachable(id) => self.raft.on_unreachable(id),
            Input::SnapshotSent { to, index } => self.raft.on_snapshot_sent(to, index),
            Input::Apply(count) => {
                self.apply(node.status.commit.min(node.status.applied.saturating_add(count)), history);
            }
            Input::Purge => {
                self.perform_actions(node, history);
                if let Some(start) = self.raft.purge(u64::MAX) {
                    node.write(vec![Write::Purge(start.index)], history);
                }
            }
        }
    }

    fn step(&mut self, mut message: Message, node: &mut Node, history: &mut History) {
        match message.kind() {
            Kind::Prop => {
                message.entries.into_iter().map(entry_from_wire).for_each(|entry| self.propose(entry.kind, entry.data));
            }
            Kind::Snap => {
                self.raft.step(message);
                self.perform_actions(node, history);
            }
            _ => {
                for entry in &mut message.entries {
                    entry.data = entry.data.take().map(|data| inflate(self.options, data));
                }
                self.raft.step(message);
            }
        }
    }

    fn propose(&mut self, kind: EntryKind, data: Bytes) {
        self.raft.propose(kind, if self.raft.is_leader() { inflate(self.options, data) } else { data });
    }

    fn apply(&mut self, index: u64, history: &History) {
        self.raft.on_applied(index, history.membership(index).members.clone());
    }

    fn perform_actions(&mut self, node: &mut Node, history: &mut History) {
        loop {
            let actions = self.raft.take_actions();
            if actions.is_empty() {
                break;
            }
            actions.into_iter().for_each(|action| self.perform(action, node, history));
        }
        let (term, leader, log) = (self.raft.term(), self.raft.leader(), self.raft.log());
        if self.options.saves_commit && log.commit() > node.written.commit {
            node.write(vec![Write::Commit(log.commit())], history);
        }
        history.on_status(node, Status { term, leader, commit: log.commit(), applied: log.applied() });
    }

    fn perform(&mut self, action: Action, node: &mut Node, history: &mut History) {
        match action {
            Action::SaveVote { term, vote } if vote == node.id => {
                node.write(vec![Write::Commit(node.status.commit), Write::Vote { term, vote }], history);
            }
            Action::SaveVote { term, vote } => node.write(vec![Write::Vote { term, vote }], history),
            Action::Append(entries) => {
                node.write(vec![Write::Append(entries.into_iter().map(deflate).collect())], history);
            }
            Action::Install(position) => {
                node.install(history.entries_through(position));
                self.apply(position.index, history);
            }
            Action::Send(message) if message.to == node.id => self.raft.step(message),
            Action::Send(message) => node.outbox.push(message),
            Action::SendAfterSync(message) => node.send_after_sync(message),
            Action::SendEntries { message, last } => {
                let entries = node.written.entries[message.index as usize..last as usize].iter().cloned();
                node.outbox.push(Message { entries: entries.map(entry_to_wire).collect(), ..message });
            }
            Action::SendSnapshot(message) => {
                let snapshot = history.snapshot(node.written.position(self.raft.log().applied()));
                node.outbox.push(Message { snapshot: Some(snapshot), ..message });
            }
            Action::Read { context, index } => history.on_read(node.id, &context, index),
            Action::ReportLoss { acknowledged } => panic!("durability: node {} lacks entry {acknowledged}", node.id),
        }
    }
}

impl Process for Quorate {
    fn run(&mut self, inputs: Vec<Input>, node: &mut Node, history: &mut History) {
        inputs.into_iter().for_each(|input| self.handle(input, node, history));
        self.perform_actions(node, history);
    }
}

/// Makes a client's write of two bytes look large to [`Raft`]. The length keeps the value, so nothing is copied.
fn inflate(options: Options, data: Bytes) -> Bytes {
    static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; 2 * LARGE_BYTES].into());
    match data[..].try_into().map(u16::from_le_bytes) {
        Ok(value) if options.has_large_entries => ZEROS.slice(..LARGE_BYTES + usize::from(value)),
        _ => data,
    }
}

fn deflate(entry: Entry) -> Entry {
    match entry.data.len().checked_sub(LARGE_BYTES) {
        Some(value) => Entry { data: Bytes::copy_from_slice(&(value as u16).to_le_bytes()), ..entry },
        None => entry,
    }
}
