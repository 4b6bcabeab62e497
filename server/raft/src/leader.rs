//! Replication, commits, read indexes and leadership transfers. A leader acknowledges its own entries like any other
//! member, so that they count only once they are durable.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_wal::{Entry, EntryKind};

use super::progress::{Progress, Transmission};
use super::{Action, Members, Raft, Role};
use crate::message::{Kind, Message};

/// Members batch their reads, so only retries can reach this limit.
const MAX_PENDING_READS: usize = 4096;
/// Election timeouts by which slow disks may delay a leader's step-down.
const MAX_FSYNC_TIMEOUTS: u32 = 10;

#[derive(Default)]
pub struct Leader {
    /// Includes the leader itself.
    progress: BTreeMap<u64, Progress>,
    /// Index of the blank entry that starts this term.
    first_index: u64,
    /// Counts the rounds of heartbeats. Members echo it as the context.
    round: u64,
    /// Read index requests, each with the first round that starts after its arrival.
    reads: VecDeque<(u64, Message)>,
    transfer: Option<Transfer>,
    /// Ticks with a finalize entry in the log.
    finalize_ticks: u32,
}

struct Transfer {
    target: u64,
    ticks: u32,
    is_requested: bool,
}

impl Leader {
    pub(super) fn set_members(&mut self, members: &Members, last: u64) {
        self.progress.retain(|id, _| members.contains_key(id));
        for (&id, &is_voter) in members {
            self.progress.entry(id).or_insert_with(|| Progress::new(last)).is_voter = is_voter;
        }
    }

    /// Returns the highest value that a quorum of the voters has reached.
    fn reached_by_quorum<T: Ord + Default>(&self, value: impl Fn(&Progress) -> T) -> T {
        let mut values: Vec<T> = self.progress.values().filter(|progress| progress.is_voter).map(value).collect();
        values.sort_unstable();
        let tolerated = values.len().saturating_sub(1) / 2;
        values.into_iter().nth(tolerated).unwrap_or_default()
    }
}

impl Raft {
    /// Stops accepting proposals, and tells `target` to campaign once it has the whole log. Gives up after an election
    /// timeout. A follower asks its leader to do so.
    pub fn transfer_leadership(&mut self, target: u64) {
        if !self.is_leader() {
            self.forward(Message { from: target, ..self.message(Kind::TransferLeader, 0) });
        } else if target != self.settings.id
            && self.voters().contains(&target)
            && let Role::Leader(leader) = &mut self.role
            && leader.transfer.as_ref().is_none_or(|transfer| transfer.target != target)
        {
            leader.transfer = Some(Transfer { target, ticks: 0, is_requested: false });
        }
    }

    /// Returns the other members with their progress, if this one leads.
    pub fn followers(&self) -> impl Iterator<Item = (u64, &Progress)> {
        let progress = if let Role::Leader(leader) = &self.role { Some(&leader.progress) } else { None };
        let all = progress.into_iter().flatten().map(|(id, progress)| (*id, progress));
        all.filter(|(id, _)| *id != self.settings.id)
    }

    /// Returns the followers that respond.
    pub fn active_followers(&self) -> impl Iterator<Item = (u64, &Progress)> {
        self.followers().filter(|(_, progress)| progress.idle_ticks < self.settings.election_ticks)
    }

    pub fn on_unreachable(&mut self, id: u64) {
        if let Some(progress) = self.role.progress(id) {
            progress.on_unreachable();
        }
    }

    pub fn on_snapshot_sent(&mut self, id: u64, index: Option<u64>) {
        if let Some(progress) = self.role.progress(id) {
            progress.on_snapshot_sent(index, &self.log);
        }
    }

    pub(super) fn become_leader(&mut self) {
        debug_assert!(self.vote == self.settings.id, "a leader has voted for itself");
        let last = self.log.last().index;
        let mut leader = Leader { first_index: last + 1, ..Leader::default() };
        leader.set_members(&self.members, last);
        self.role = Role::Leader(leader);
        self.append(EntryKind::Normal, Bytes::new());
    }

    pub(super) fn tick_leader(&mut self) {
        self.send_heartbeats();
        let (Role::Leader(leader), timeout) = (&mut self.role, self.settings.election_ticks) else { return };
        // etcd checks once per election timeout, and so steps down after one and a half on average. Its followers don't
        // respond during an fsync, and its leader's timer pauses during its own.
        let slow_disks = (2 * self.fsync_ticks.saturating_sub(1)).min(MAX_FSYNC_TIMEOUTS * timeout);
        let has_quorum = leader.reached_by_quorum(|progress| progress.idle_ticks < timeout + timeout / 2 + slow_disks);
        leader.progress.values_mut().for_each(|progress| progress.idle_ticks = progress.idle_ticks.saturating_add(1));
        if let Some(transfer) = &mut leader.transfer {
            // The request to campaign may have been lost.
            (transfer.ticks, transfer.is_requested) = (transfer.ticks + 1, false);
        }
        leader.transfer.take_if(|transfer| transfer.ticks >= timeout);
        // Members that have returned to etcd never get the finalize entry. Another leader must then replace it.
        leader.finalize_ticks += u32::from(self.log.finalize_entry().is_some());
        if !has_quorum || leader.finalize_ticks > 3 * timeout || !leader.progress.contains_key(&self.settings.id) {
            (self.role, self.idle_ticks) = (Role::Follower { leader: 0 }, 0);
        }
    }

    pub(super) fn append_proposal(&mut self, kind: EntryKind, data: Bytes) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        // An entry of this term must be committed first. It rules out the changes that only former leaders have.
        let may_change = self.log.applied() >= leader.first_index && self.log.pending_change().is_none();
        let is_staying = leader.transfer.is_none() && leader.progress.contains_key(&self.settings.id);
        let is_accepted = is_staying && (kind == EntryKind::Normal || may_change);
        if is_accepted {
            self.append(kind, data);
        }
        is_accepted
    }

    pub(super) fn queue_read(&mut self, request: Message) {
        if let Role::Leader(leader) = &mut self.role
            && leader.reads.len() < MAX_PENDING_READS
        {
            leader.reads.push_back((leader.round + 1, request));
        }
    }

    pub(super) fn on_response(&mut self, response: &Message) {
        let Some(progress) = self.role.progress(response.from) else { return };
        progress.idle_ticks = 0;
        if response.kind() == Kind::HeartbeatResp {
            progress.on_heartbeat(response.context[..].try_into().map_or(0, u64::from_le_bytes), &self.log);
        } else if response.reject {
            let hint = self.log.last_possible_match(Position::new(response.log_term, response.reject_hint));
            progress.on_rejected(response.index, hint);
        } else if response.index <= self.log.last().index {
            progress.on_acknowledged(response.index, &self.log);
        }
    }

    /// Acts on the members' progress.
    pub(super) fn lead(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let replicated = leader.reached_by_quorum(|progress| progress.matched);
        // An entry of an earlier term can be replaced even if a quorum has it.
        if replicated >= leader.first_index {
            self.log.mark_committed(replicated);
        }
        if leader.reads.back().is_some_and(|(round, _)| *round > leader.round) {
            self.send_heartbeats();
        }
        self.replicate();
        self.confirm_reads();
        self.request_campaign();
    }

    fn append(&mut self, kind: EntryKind, data: Bytes) {
        debug_assert!(self.voters().contains(&self.settings.id), "only a voter creates entries");
        debug_assert!(
            kind == EntryKind::Normal || self.log.term_of(self.log.commit()) == Some(self.term),
            "a leader commits in its term before it changes the membership"
        );
        let index = self.log.last().index + 1;
        let entry = Entry { kind, position: Position::new(self.term, index), data };
        self.log.push(&entry);
        self.actions.push(Action::Append(vec![entry]));
        self.actions.push(Action::SendAfterSync(Message { index, ..self.message(Kind::AppResp, self.settings.id) }));
    }

    fn send_heartbeats(&mut self) {
        let heartbeat = self.message(Kind::Heartbeat, 0);
        let Role::Leader(leader) = &mut self.role else { return };
        leader.round += 1;
        let heartbeat = Message { context: Bytes::copy_from_slice(&leader.round.to_le_bytes()), ..heartbeat };
        for (&to, progress) in &mut leader.progress {
            if to == self.settings.id {
                (progress.round, progress.idle_ticks) = (leader.round, 0);
            } else {
                // etcd panics on a commit index beyond its log.
                let commit = self.log.commit().min(progress.matched);
                self.actions.push(Action::Send(Message { to, commit, ..heartbeat.clone() }));
            }
        }
    }

    fn replicate(&mut self) {
        let append = Message { commit: self.log.commit(), ..self.message(Kind::App, 0) };
        let snapshot = self.message(Kind::Snap, 0);
        let Role::Leader(leader) = &mut self.role else { return };
        for (&to, progress) in leader.progress.iter_mut().filter(|(id, _)| **id != self.settings.id) {
            while let Some(transmission) = progress.next(&self.log) {
                self.actions.push(match transmission {
                    Transmission::Entries { previous: Position { term: log_term, index }, last } => {
                        Action::SendEntries { message: Message { to, log_term, index, ..append.clone() }, last }
                    }
                    Transmission::Snapshot => Action::SendSnapshot(Message { to, ..snapshot.clone() }),
                });
            }
        }
    }

    fn confirm_reads(&mut self) {
        let response = Message { index: self.log.commit(), ..self.message(Kind::ReadIndexResp, 0) };
        let Role::Leader(leader) = &mut self.role else { return };
        // Until then, a former leader may have known a higher commit index.
        if self.log.commit() < leader.first_index {
            return;
        }
        let confirmed = leader.reached_by_quorum(|progress| progress.round);
        while let Some((_, Message { from, entries, .. })) = leader.reads.pop_front_if(|(round, _)| *round <= confirmed)
        {
            self.actions.push(Action::Send(Message { to: from, entries, ..response.clone() }));
        }
    }

    fn request_campaign(&mut self) {
        let Role::Leader(Leader { transfer: Some(transfer), progress, .. }) = &mut self.role else { return };
        let target = transfer.target;
        let has_log = progress.get(&target).is_some_and(|progress| progress.matched == self.log.last().index);
        if has_log && !std::mem::replace(&mut transfer.is_requested, true) {
            self.actions.push(Action::Send(self.message(Kind::TimeoutNow, target)));
        }
    }
}

impl Role {
    fn progress(&mut self, id: u64) -> Option<&mut Progress> {
        if let Self::Leader(leader) = self { leader.progress.get_mut(&id) } else { None }
    }
}
