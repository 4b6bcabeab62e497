//! Raft with etcd's rules: pre-vote, CheckQuorum, read index, leadership transfer, and single membership changes that
//! take effect when they are applied. Pure logic without clock or I/O: inputs produce [`Action`]s.
//!
//! - [`election`], [`follower`], [`leader`]: the roles.
//! - [`log`]: the terms and sizes of the WAL's entries.
//! - [`progress`]: what a leader knows about one member.
//! - [`message`]: what members exchange.
//!
//! Only mixed clusters run it. docs/internals/mixed-raft.md describes its tests. This crate is internal to Quorate's
//! binaries.

mod election;
mod follower;
mod leader;
mod log;
pub mod message;
mod progress;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use leader::Leader;
pub use log::Log;
use quorate_format::position::Position;
use quorate_wal::{Entry, EntryKind, HardState};

use crate::message::{Kind, Message, entry_to_wire};

pub struct Raft {
    settings: Settings,
    term: u64,
    /// 0 before this member has voted in `term`.
    vote: u64,
    role: Role,
    log: Log,
    /// As of the last applied entry.
    members: Members,
    /// Ticks since the last leader contact, granted vote or campaign.
    idle_ticks: u32,
    fsync_ticks: u32,
    actions: Vec<Action>,
}

/// Each member's ID, and whether it is a voter.
pub type Members = BTreeMap<u64, bool>;

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub id: u64,
    /// The election timeout in heartbeat intervals.
    pub election_ticks: u32,
    pub pre_vote: bool,
}

enum Role {
    /// `leader` is 0 if it is unknown.
    Follower {
        leader: u64,
    },
    /// Has the grants of what it has requested. A pre-vote for the next term doesn't end the election of this one,
    /// because a voter's fsync may take longer than the election timeout.
    Candidate {
        votes: Option<BTreeSet<u64>>,
        pre_votes: Option<BTreeSet<u64>>,
    },
    Leader(Leader),
}

/// I/O to perform, in order. A message may be addressed to this member itself.
#[derive(Debug, PartialEq)]
pub enum Action {
    SaveVote {
        term: u64,
        vote: u64,
    },
    /// Replaces the WAL's entries from the first of these on.
    Append(Vec<Entry>),
    /// Replaces the store and the WAL by the snapshot of the message that was just stepped.
    Install(Position),
    Send(Message),
    /// Waits until all earlier actions are durable.
    SendAfterSync(Message),
    /// Adds the WAL's entries after `message.index` through `last`.
    SendEntries {
        message: Message,
        last: u64,
    },
    SendSnapshot(Message),
    /// Completes [`Raft::read_index`].
    Read {
        context: Bytes,
        index: u64,
    },
    /// Stops the member, because it has acknowledged entries that it no longer has.
    ReportLoss {
        acknowledged: u64,
    },
}

impl Raft {
    pub fn new(settings: Settings, saved: HardState, log: Log, members: Members) -> Self {
        let HardState { term, vote, .. } = saved;
        let role = Role::Follower { leader: 0 };
        let mut raft =
            Self { settings, term, vote, role, log, members, idle_ticks: 0, fsync_ticks: 0, actions: Vec::new() };
        // A snapshot can become durable before its term does.
        if raft.log.last().term > term {
            raft.save_vote(raft.log.last().term, 0);
        }
        raft
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns 0 if no leader is known.
    pub fn leader(&self) -> u64 {
        match self.role {
            Role::Follower { leader } => leader,
            Role::Candidate { .. } => 0,
            Role::Leader(_) => self.settings.id,
        }
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Advances the timers by one heartbeat interval.
    pub fn tick(&mut self, random: u32) {
        if self.is_leader() { self.tick_leader() } else { self.tick_election(random) }
    }

    /// Reports how long this member's last fsync took. A leader expects its followers to be as slow.
    pub fn set_fsync_ticks(&mut self, ticks: u32) {
        self.fsync_ticks = ticks;
    }

    /// Handles any message except `Prop`, whose entries go to [`propose`](Self::propose).
    pub fn step(&mut self, message: Message) {
        match message.kind() {
            Kind::ReadIndex if self.is_leader() => self.queue_read(message),
            Kind::ReadIndex => self.forward(message),
            Kind::Local | Kind::Prop => {}
            Kind::Vote | Kind::PreVote => self.on_vote_request(&message),
            // Its term is the one that this member would start.
            Kind::PreVoteResp if !message.reject => self.on_vote_response(&message),
            // Tells a deposed leader the term. It ignores this member's vote requests while it has a quorum.
            Kind::App | Kind::Heartbeat if message.term < self.term => {
                self.actions.push(Action::SendAfterSync(self.message(Kind::AppResp, message.from)));
            }
            _ if message.term < self.term => {}
            _ => {
                self.observe_term(message.term);
                self.step_in_term(message);
            }
        }
    }

    fn step_in_term(&mut self, message: Message) {
        match message.kind() {
            Kind::App | Kind::Heartbeat | Kind::Snap => self.follow(message),
            Kind::AppResp | Kind::HeartbeatResp => self.on_response(&message),
            Kind::VoteResp if !message.reject => self.on_vote_response(&message),
            Kind::TransferLeader => self.transfer_leadership(message.from),
            Kind::TimeoutNow => self.on_timeout_now(),
            Kind::ReadIndexResp => {
                let contexts = message.entries.into_iter().filter_map(|entry| entry.data);
                self.actions.extend(contexts.map(|context| Action::Read { context, index: message.index }));
            }
            _ => {}
        }
    }

    /// Appends an entry, or forwards it to the leader. Returns false if that isn't possible now.
    pub fn propose(&mut self, kind: EntryKind, data: Bytes) -> bool {
        if self.leader() == 0 || self.log.finalize_entry().is_some() {
            return false;
        }
        if self.is_leader() {
            return self.append_proposal(kind, data);
        }
        self.send_to_leader(Kind::Prop, kind, data);
        true
    }

    /// Requests a read index from the known leader. `context` must be unique in the cluster.
    pub fn read_index(&mut self, context: Bytes) {
        self.send_to_leader(Kind::ReadIndex, EntryKind::Normal, context);
    }

    /// Records that the store has applied the log through `index`, and then has these `members`.
    pub fn on_applied(&mut self, index: u64, members: Members) {
        self.log.mark_applied(index);
        if self.members != members {
            self.members = members;
            match &mut self.role {
                Role::Leader(leader) => leader.set_members(&self.members, self.log.last().index),
                // Votes count only in the membership for which they were requested.
                Role::Candidate { .. } => self.role = Role::Follower { leader: 0 },
                Role::Follower { .. } => {}
            }
        }
    }

    /// Forgets the applied entries through `index`. Returns the new start of the log, if that has moved.
    pub fn purge(&mut self, index: u64) -> Option<Position> {
        self.log.purge(index)
    }

    /// Returns the I/O that the inputs since the last call require. A leader batches its messages until now.
    pub fn take_actions(&mut self) -> Vec<Action> {
        self.lead();
        debug_assert!(self.log.last().term <= self.term, "no entry is from a future term");
        std::mem::take(&mut self.actions)
    }

    fn observe_term(&mut self, term: u64) {
        if term > self.term {
            self.save_vote(term, 0);
            self.role = Role::Follower { leader: 0 };
        }
    }

    fn save_vote(&mut self, term: u64, vote: u64) {
        debug_assert!(term > self.term || term == self.term && self.vote == 0, "a member votes once in a term");
        (self.term, self.vote, self.idle_ticks) = (term, vote, 0);
        // A new term and the vote in it need only one fsync.
        self.actions.pop_if(|action| matches!(action, Action::SaveVote { .. }));
        self.actions.push(Action::SaveVote { term, vote });
    }

    fn message(&self, kind: Kind, to: u64) -> Message {
        Message { kind: kind.into(), to, from: self.settings.id, term: self.term, ..Message::default() }
    }

    /// Drops the request if no leader is known, or if it is from that leader.
    fn forward(&mut self, request: Message) {
        if ![0, request.from].contains(&self.leader()) {
            self.actions.push(Action::Send(Message { to: self.leader(), ..request }));
        }
    }

    fn send_to_leader(&mut self, request: Kind, kind: EntryKind, data: Bytes) {
        let entries = vec![entry_to_wire(Entry { kind, position: Position::default(), data })];
        self.actions.push(Action::Send(Message { term: 0, entries, ..self.message(request, self.leader()) }));
    }

    pub fn voters(&self) -> BTreeSet<u64> {
        self.members.iter().filter_map(|(&id, is_voter)| is_voter.then_some(id)).collect()
    }
}
