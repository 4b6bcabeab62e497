//! The nodes of a cluster. The caller decides when each runs, and what becomes of its messages.

use std::collections::BTreeMap;

use quorate_format::position::Position;
use quorate_raft::message::Message;
use quorate_wal::{Entry, EntryKind};

use crate::change::Change;
use crate::etcd::{Etcd, Library};
use crate::history::History;
use crate::node::{Disk, Input, Node, Process};
use crate::quorate::Quorate;

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Nodes 1 to this one form the cluster. All others start empty, and wait to be added.
    pub voters: u64,
    pub pre_vote: bool,
    /// Whether each write fills an append.
    pub has_large_entries: bool,
    /// Whether Quorate's nodes save each commit index, or only when they campaign. The server saves it lazily.
    pub saves_commit: bool,
}

pub struct Cluster<'a> {
    pub history: History,
    pub machines: BTreeMap<u64, Machine<'a>>,
    options: Options,
}

pub struct Machine<'a> {
    pub node: Node,
    pub inbox: Vec<Input>,
    /// `None` on a machine that runs Quorate.
    pub library: Option<&'a Library>,
    process: Box<dyn Process + 'a>,
}

impl<'a> Cluster<'a> {
    /// Starts a node for each element of `libraries`.
    pub fn new(options: Options, libraries: &[Option<&'a Library>]) -> Self {
        let add =
            |id| Entry { kind: EntryKind::ConfChange, position: Position::new(1, id), data: Change::Add.encode(id) };
        let entries = (1..=options.voters).map(add).collect();
        let founder = Disk { term: 1, commit: options.voters, applied: options.voters, entries, ..Disk::default() };
        let mut cluster = Self { history: History::new(&founder.entries), machines: BTreeMap::new(), options };
        for (id, library) in (1..).zip(libraries) {
            cluster
                .start(Node::new(id, if id <= options.voters { founder.clone() } else { Disk::default() }), *library);
        }
        cluster
    }

    pub fn machine(&mut self, id: u64) -> &mut Machine<'a> {
        self.machines.get_mut(&id).expect("no node has this ID")
    }

    pub fn give(&mut self, id: u64, input: Input) {
        self.machine(id).inbox.push(input);
    }

    /// Lets a node handle its inbox. Returns its messages to other nodes.
    pub fn run(&mut self, id: u64) -> Vec<Message> {
        let Machine { node, inbox, process, .. } = self.machines.get_mut(&id).expect("no node has this ID");
        let committed = self.history.commit_index();
        process.run(std::mem::take(inbox), node, &mut self.history);
        let mut sent = std::mem::take(&mut node.outbox);
        sent.iter().for_each(|message| self.history.on_send(node, message));
        inbox.extend(sent.extract_if(.., |message| message.to == id).map(Input::Step));
        if self.history.commit_index() > committed {
            self.check_commit(&self.machines[&id].node);
        }
        sent
    }

    /// Checks that no node without the newly committed entry could be elected if the power failed now. Few seeds would
    /// go on to that election by chance.
    fn check_commit(&self, leader: &Node) {
        let entry = &leader.written.entries[leader.status.commit as usize - 1];
        let voters = self.history.membership(leader.status.applied).ids(true);
        let disk = |id| &self.machines[id].node.synced;
        let last = |id| disk(id).entries.last().map(|entry| entry.position);
        for id in voters.iter().filter(|id| !disk(*id).contains(entry)) {
            let votes = voters.iter().filter(|voter| last(*voter) <= last(id)).count();
            assert!(2 * votes <= voters.len(), "leader completeness: node {id} can win without {}", entry.position);
        }
    }

    /// Restarts a node from what it has synced.
    pub fn crash(&mut self, id: u64) {
        let Machine { node, library, .. } = self.machines.remove(&id).expect("no node has this ID");
        self.history.note(format_args!("{id} restarts with {} entries", node.synced.entries.len()));
        if !node.is_synced() {
            self.history.count("crashes that lose writes");
        }
        self.start(Node::new(id, node.synced), library);
    }

    fn start(&mut self, node: Node, library: Option<&'a Library>) {
        let process: Box<dyn Process> = match library {
            Some(library) => Box::new(Etcd::start(library, &node, &self.history)),
            None => Box::new(Quorate::start(self.options, &node, &self.history)),
        };
        self.machines.insert(node.id, Machine { node, inbox: Vec::new(), library, process });
    }
}
