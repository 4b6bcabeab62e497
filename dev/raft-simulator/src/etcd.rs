//! Drives nodes of etcd's Raft library, which run in the Go program `e2e/tools/raft`.
//!
//! A frame is an [`Op`], a length of four bytes, and a `raftpb.Message`. In a request, `to` selects the node.

use std::cell::RefCell;
use std::io::{self, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use bytes::Bytes;
use prost::Message as _;
use quorate_format::position::Position;
use quorate_raft::message::{Kind, Message, entry_from_wire, entry_to_wire};
use quorate_wal::{Entry, EntryKind};

use crate::ELECTION_TICKS;
use crate::cluster::Options;
use crate::history::History;
use crate::node::{Input, Node, Process, Status, Write};

#[derive(Debug, Clone, Copy, prost::Enumeration)]
#[repr(i32)]
enum Op {
    /// Sets the seed (`context`), the election timeout (`term`) and the size of appends (`index`). `reject` turns
    /// pre-vote off.
    Configure = 0,
    /// Has the log as in an append, the applied state as `snapshot`, and the vote as `from`.
    Start = 1,
    /// A message to or from a node.
    Message = 2,
    Tick = 3,
    Unreachable = 4,
    SnapshotSent = 5,
    Purge = 6,
    /// The last `Ready` is durable, and applied through `index`. `entries` are its valid membership changes.
    Advance = 7,
    /// The only request with a response: messages and reads, and then `Ready` or `Idle`. `Ready` has what to write,
    /// the vote as `from`, the leader as `to`, and the last entry to apply as `index`.
    Ready = 8,
    Read = 9,
    Idle = 10,
    Panic = 11,
}

/// The Go program. It runs one cluster at a time.
pub struct Library {
    child: Child,
    requests: RefCell<BufWriter<ChildStdin>>,
    responses: RefCell<BufReader<ChildStdout>>,
}

pub struct Etcd<'a> {
    library: &'a Library,
    /// The index to apply through, once the last `Ready` is durable.
    unapplied: Option<u64>,
    /// Whether the node has nothing to report until its next input.
    is_idle: bool,
}

impl Library {
    pub fn spawn(program: &Path) -> Self {
        let mut command = Command::new(program);
        command.env("GOMAXPROCS", "1").env("GOGC", "400").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("can't start raft-nodes, which `cargo xtask tools raft` builds");
        let (requests, responses) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
        Self { child, requests: BufWriter::new(requests).into(), responses: BufReader::new(responses).into() }
    }

    pub(crate) fn configure(&self, seed: u64, options: Options) {
        let (term, context) = (ELECTION_TICKS.into(), Bytes::copy_from_slice(&seed.to_le_bytes()));
        let index = if options.has_large_entries { 1 } else { 1 << 20 };
        self.send(Op::Configure, Message { term, index, context, reject: !options.pre_vote, ..Message::default() });
    }

    fn send(&self, op: Op, message: Message) {
        let body = message.encode_to_vec();
        let frame = [&[op as u8][..], &(body.len() as u32).to_le_bytes(), &body].concat();
        self.requests.borrow_mut().write_all(&frame).expect("raft-nodes has exited");
    }

    fn receive(&self) -> io::Result<(Op, Message)> {
        self.requests.borrow_mut().flush()?;
        let (mut responses, mut header) = (self.responses.borrow_mut(), [0; 5]);
        responses.read_exact(&mut header)?;
        let [op, length @ ..] = header;
        let mut body = vec![0; u32::from_le_bytes(length) as usize];
        responses.read_exact(&mut body)?;
        Ok((Op::try_from(i32::from(op)).map_err(io::Error::other)?, Message::decode(&body[..])?))
    }
}

impl Drop for Library {
    fn drop(&mut self) {
        // It has already exited if the library has panicked.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl<'a> Etcd<'a> {
    pub fn start(library: &'a Library, Node { id, synced: disk, .. }: &Node, history: &History) -> Self {
        let state = Message {
            to: *id,
            term: disk.term,
            from: disk.vote,
            commit: disk.commit,
            log_term: disk.position(disk.purged).term,
            index: disk.purged,
            entries: disk.entries[disk.purged as usize..].iter().cloned().map(entry_to_wire).collect(),
            snapshot: Some(history.snapshot(disk.position(disk.applied))),
            ..Message::default()
        };
        library.send(Op::Start, state);
        Self { library, unapplied: None, is_idle: false }
    }

    fn handle(&mut self, input: Input, node: &mut Node, history: &mut History) {
        let local = Message { to: node.id, ..Message::default() };
        let request = |request: Kind, kind, data| {
            let entries = vec![entry_to_wire(Entry { kind, position: Position::default(), data })];
            (Op::Message, Message { kind: request.into(), entries, ..local.clone() })
        };
        let (op, message) = match input {
            Input::Step(message) => (Op::Message, message),
            Input::Tick { .. } => (Op::Tick, local),
            Input::Propose(kind, data) => request(Kind::Prop, kind, data),
            Input::Read(context) => request(Kind::ReadIndex, EntryKind::Normal, context),
            Input::Transfer(from) => (Op::Message, Message { kind: Kind::TransferLeader.into(), from, ..local }),
            Input::Unreachable(from) => (Op::Unreachable, Message { from, ..local }),
            Input::SnapshotSent { to, index } => {
                (Op::SnapshotSent, Message { from: to, reject: index.is_none(), ..local })
            }
            Input::Apply(_) => {
                let Some(index) = self.unapplied.take_if(|_| node.is_synced()) else { return };
                let changes = history.valid_changes(node.status.applied.max(node.synced.applied), index);
                let entries = changes.cloned().map(entry_to_wire).collect();
                history.on_status(node, Status { applied: index, ..node.status });
                (Op::Advance, Message { index, entries, ..local })
            }
            Input::Purge if node.status.applied <= node.written.purged => return,
            Input::Purge => {
                node.write(vec![Write::Purge(node.status.applied)], history);
                (Op::Purge, local)
            }
        };
        self.is_idle = false;
        self.library.send(op, message);
    }

    fn on_ready(&mut self, ready: Message, messages: Vec<Message>, node: &mut Node, history: &mut History) {
        let snapshot = ready.snapshot_position();
        let Message { term, from: vote, to: leader, commit, index, entries, .. } = ready;
        let writes = [
            (snapshot.index > 0).then(|| Write::Install(history.entries_through(snapshot))),
            (!entries.is_empty()).then(|| Write::Append(entries.into_iter().map(entry_from_wire).collect())),
            ((term, vote) != (node.written.term, node.written.vote)).then_some(Write::Vote { term, vote }),
            (commit > node.written.commit).then_some(Write::Commit(commit)),
        ];
        if writes.iter().any(Option::is_some) {
            node.write(writes.into_iter().flatten().collect(), history);
        }
        history.on_status(node, Status { term, leader, commit, ..node.status });
        self.unapplied = Some(index.max(snapshot.index).max(node.status.applied));
        // As in etcd, only a leader sends while it writes.
        for message in messages {
            if node.is_leader() { node.outbox.push(message) } else { node.send_after_sync(message) }
        }
    }
}

impl Process for Etcd<'_> {
    fn run(&mut self, inputs: Vec<Input>, node: &mut Node, history: &mut History) {
        inputs.into_iter().for_each(|input| self.handle(input, node, history));
        if self.is_idle || self.unapplied.is_some() {
            return;
        }
        self.library.send(Op::Ready, Message { to: node.id, ..Message::default() });
        let mut messages = Vec::new();
        while !self.is_idle {
            match self.library.receive().expect("raft-nodes has exited") {
                (Op::Message, message) => messages.push(message),
                (Op::Read, read) => history.on_read(node.id, &read.context, read.index),
                (Op::Ready, ready) => return self.on_ready(ready, messages, node, history),
                (Op::Idle, _) => self.is_idle = true,
                (_, reason) => panic!("etcd's library panics: {}", String::from_utf8_lossy(&reason.context)),
            }
        }
    }
}
