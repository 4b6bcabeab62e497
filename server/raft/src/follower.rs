//! Handles the leader's appends, heartbeats and snapshots.

use quorate_format::position::Position;

use super::{Action, Log, Raft, Role};
use crate::message::{Kind, Message, entry_from_wire};

impl Raft {
    pub(super) fn follow(&mut self, message: Message) {
        debug_assert!([0, message.from].contains(&self.leader()), "a term has one leader");
        (self.role, self.idle_ticks) = (Role::Follower { leader: message.from }, 0);
        match message.kind() {
            Kind::App => self.on_append(message),
            Kind::Snap => self.on_snapshot(message.snapshot_position()),
            _ => self.on_heartbeat(message),
        }
    }

    fn on_append(&mut self, message: Message) {
        let previous = message.position();
        if previous.index < self.log.commit() {
            return self.acknowledge(self.log.commit());
        }
        if !self.log.contains(previous) {
            return self.reject(previous);
        }
        // Only a faulty peer sends entries with gaps.
        if !message.entries.iter().zip(previous.index + 1..).all(|(entry, index)| entry.index() == index) {
            return;
        }
        let last = previous.index + message.entries.len() as u64;
        let entries = message.entries.into_iter().map(entry_from_wire);
        let new: Vec<_> = entries.skip_while(|entry| self.log.contains(entry.position)).collect();
        if !new.is_empty() {
            new.iter().for_each(|entry| self.log.push(entry));
            self.actions.push(Action::Append(new));
        }
        // Local entries after `last` may differ from the leader's.
        self.log.mark_committed(message.commit.min(last));
        self.acknowledge(last);
    }

    /// A heartbeat's commit index is at most what this member has acknowledged.
    fn on_heartbeat(&mut self, Message { from, commit, context, .. }: Message) {
        if commit > self.log.last().index {
            return self.actions.push(Action::ReportLoss { acknowledged: commit });
        }
        self.log.mark_committed(commit);
        // Doesn't wait for the disk: the response confirms only the leadership.
        self.actions.push(Action::Send(Message { context, ..self.message(Kind::HeartbeatResp, from) }));
    }

    fn on_snapshot(&mut self, position: Position) {
        if self.log.contains(position) {
            // Keep the log, because its later entries may have been acknowledged.
            self.log.mark_committed(position.index);
        } else if position.index > self.log.commit() {
            self.log = Log::new(position);
            self.actions.push(Action::Install(position));
        }
        self.acknowledge(self.log.commit());
    }

    fn acknowledge(&mut self, index: u64) {
        self.actions.push(Action::SendAfterSync(Message { index, ..self.message(Kind::AppResp, self.leader()) }));
    }

    fn reject(&mut self, previous: Position) {
        let reject_hint = self.log.last_possible_match(previous);
        let log_term = self.log.term_of(reject_hint).unwrap_or_default();
        let response = self.message(Kind::AppResp, self.leader());
        let response = Message { index: previous.index, reject: true, reject_hint, log_term, ..response };
        self.actions.push(Action::SendAfterSync(response));
    }
}
