//! Performs Raft's actions, applies its committed entries, and publishes its state.

use std::time::Duration;

use quorate_consensus::Status;
use quorate_raft::Action;
use quorate_wal::{HardState, completion};
use tokio::time::Instant;

use super::storage::Outcomes;
use super::{Driver, Error, raft_members};
use crate::message::{Message, entry_to_wire};
use crate::rafthttp::ReceivedSnapshot;

impl Driver {
    /// `snapshot` belongs to the message that was just stepped.
    pub(super) async fn perform_actions(&mut self, mut snapshot: Option<ReceivedSnapshot>) -> Result<(), Error> {
        // Messages to this member itself cause further actions.
        loop {
            let actions = self.raft.take_actions();
            self.save_committed_change().await?;
            if actions.is_empty() {
                break;
            }
            for action in actions {
                self.perform(action, &mut snapshot).await?;
            }
        }
        self.storage.wal.save_commit_lazily(self.raft.log().commit());
        self.publish();
        Ok(())
    }

    /// Makes the commit of a membership change durable before others learn of it. A removed member stops for good, so a
    /// leader that forgot the commit could wait for its vote forever.
    async fn save_committed_change(&self) -> Result<(), Error> {
        let (log, wal) = (self.raft.log(), &self.storage.wal);
        if let Some(commit) = log.pending_change().filter(|index| self.raft.is_leader() && *index <= log.commit())
            && let Some(state) = wal.state().filter(|state| state.commit < commit)
        {
            let (done, saved) = completion();
            wal.save_state(HardState { commit, ..state }, done).await?;
            saved.await?;
        }
        Ok(())
    }

    async fn perform(&mut self, action: Action, snapshot: &mut Option<ReceivedSnapshot>) -> Result<(), Error> {
        let wal = &self.storage.wal;
        match action {
            Action::SaveVote { term, vote } => {
                wal.save_state(HardState { term, vote, ..HardState::default() }, self.after_sync.vote_callback())
                    .await?;
            }
            Action::Append(entries) => {
                if let Some(first) = entries.first().filter(|first| first.position.index <= wal.last().index) {
                    wal.truncate_after(first.position.index - 1)?;
                }
                wal.append(entries, self.after_sync.callback()).await?;
            }
            Action::Install(position) => {
                let snapshot = snapshot.take().ok_or_else(|| std::io::Error::other("the snapshot has no database"))?;
                self.storage.install(snapshot.prepared, position).await?;
                drop(snapshot.dir);
                // The snapshot may have skipped a change of the version.
                self.storage.set_version(snapshot.version).await?;
                wal.purge_through(position, self.after_sync.callback()).await?;
                self.requests.on_skipped_entries();
                self.on_applied(Vec::new())?;
            }
            Action::Send(message) => self.send(message),
            Action::SendAfterSync(message) => self.after_sync.push(message),
            Action::SendEntries { message, last } => {
                let entries = self.storage.read(message.index + 1, last).await?;
                self.send(Message { entries: entries.into_iter().map(entry_to_wire).collect(), ..message });
            }
            Action::SendSnapshot(message) => self.transport.send_snapshot(message),
            Action::Read { context, index } => self.requests.resolve_read(&context, index),
            Action::ReportLoss { acknowledged } => {
                return Err(Error::DataLost { last: wal.last().index, acknowledged });
            }
        }
        Ok(())
    }

    pub(super) fn send(&mut self, message: Message) {
        if message.to == message.from {
            self.raft.step(message);
        } else {
            self.transport.send(message);
        }
    }

    pub(super) fn start_applying(&mut self) {
        let log = self.raft.log();
        if self.applying.is_empty() && log.applied() < log.commit() {
            self.applying.spawn(self.storage.clone().apply(log.commit()));
        }
    }

    pub(super) async fn finish_applying(&mut self) -> Result<(), Error> {
        match self.applying.join_next().await {
            Some(outcomes) => self.on_applied(outcomes??),
            None => Ok(()),
        }
    }

    pub(super) fn on_applied(&mut self, outcomes: Outcomes) -> Result<(), Error> {
        self.stalled_for = Duration::ZERO;
        let applied = self.storage.store.applied();
        let members = self.storage.members()?;
        // Recovery and `etcdutl` read the members from the store alone.
        self.is_flush_due |= members != self.members;
        if members.len() < self.members.len() {
            self.last_disruption = Some(Instant::now());
        }
        self.raft.on_applied(applied.index, raft_members(&members));
        self.members = members;
        // In this order, so that a caller sees the membership that results from its request.
        self.publish();
        self.startup.publish_applied(applied);
        self.requests.resolve(outcomes);
        Ok(())
    }

    /// Flushes the store, to purge the log through `purge_index` afterwards.
    pub(super) fn start_flushing(&mut self, purge_index: u64) {
        (self.snapshot_index, self.is_flush_due) = (self.raft.log().applied(), false);
        let flush = self.storage.clone().flush();
        self.flushing.spawn(async move { Ok(flush.await?.index.min(purge_index)) });
    }

    pub(super) async fn purge(&mut self, index: u64) -> Result<(), Error> {
        // A snapshot would make its receiver forget the intent.
        let is_finalizing = self.intent.is_some() || self.raft.log().finalize_entry().is_some();
        if !is_finalizing && let Some(start) = self.raft.purge(index) {
            // Nothing waits for a purge, and a failed WAL stops the process.
            self.storage.wal.purge_through(start, drop).await?;
        }
        Ok(())
    }

    pub(super) fn publish(&mut self) {
        // Nobody waits for these fields, so the change wakes no receiver.
        self.report.send_if_modified(|report| {
            let followers = || self.raft.active_followers();
            report.matched = followers().map(|(id, progress)| (id, progress.matched)).collect();
            report.voters = followers().filter(|(_, progress)| progress.is_voter).map(|(id, _)| id).collect();
            false
        });
        let (leader, term, members) = (self.raft.leader(), self.raft.term(), &self.members[..]);
        let own_id = self.startup.options().identity.member_id;
        let (is_new_leader, has_new_members) =
            ((leader, term) != (self.status.leader, self.status.term), members != self.status.members);
        if is_new_leader {
            self.requests.fail_reads();
        }
        if has_new_members {
            self.transport.set_members(members);
            if self.storage.store.is_removed_member(own_id) {
                self.handle.mark_removed();
            }
        }
        if is_new_leader || has_new_members {
            let is_learner = members.iter().any(|member| member.id == own_id && member.is_learner);
            self.status = Status { leader, leader_since: None, term, is_learner, members: members.to_vec() };
            // A new leader with a full disk must know the others' before it decides on a transfer.
            self.exchange_disk_states();
            self.startup.publish_status(self.status.clone());
        }
    }
}
