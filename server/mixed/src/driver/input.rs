//! Passes commands, network events and ticks to Raft.

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message as _;
use quorate_consensus::WalExcess;
use quorate_format::position::Position;
use quorate_takeover::etcd::v2_store;
use quorate_wal::{Entry, EntryKind};
use tokio::time::Instant;

use super::{Command, Driver, Error, Exit, Storage};
use crate::message::{Kind, entry_from_wire};
use crate::rafthttp::Event;
use crate::version;

/// etcd queues this many appends in the stream of a silent follower, whatever it purges meanwhile.
const MAX_STREAM_LAG: u64 = 512;

impl Driver {
    pub(super) fn on_command(&mut self, command: Command) {
        let (term, is_leader) = (self.raft.term(), self.raft.is_leader());
        match command {
            Command::Propose(proposal, reply) => {
                let is_allowed = proposal.in_term.is_none_or(|required| is_leader && term == required);
                match is_allowed && self.propose(proposal.kind, proposal.data.clone()) {
                    true => self.requests.add_proposal(proposal.id, term, reply),
                    false => Command::Propose(proposal, reply).decline(),
                }
            }
            Command::ReadIndex { as_leader, reply } if is_leader || !as_leader && self.raft.leader() != 0 => {
                let context = Bytes::copy_from_slice(&self.handle.next_request_id().to_be_bytes());
                self.requests.add_read(context.clone(), term, reply);
                self.raft.read_index(context);
            }
            Command::ReadIndex { .. } => command.decline(),
            Command::Transfer(target) => {
                self.last_disruption = Some(Instant::now());
                self.raft.transfer_leadership(target);
            }
            Command::Purge => {
                // Purging the active segment would free nothing, and a follower's snapshot may not fit on the disk.
                self.start_flushing(self.storage.wal.purge_index(0, self.raft.log().applied()));
            }
            Command::Finalize => self.propose_finalize(),
            Command::Stop => self.exit = Some(Exit::Stopped),
        }
    }

    pub(super) async fn on_event(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Message(message) => match message.kind() {
                Kind::Prop => {
                    let marker = self.marker_for_older_etcd(message.from);
                    let proposals = message.entries.into_iter().map(entry_from_wire);
                    marker.into_iter().chain(proposals).for_each(|entry| self.on_proposal(entry));
                }
                // Useless without its database.
                Kind::Snap => {}
                // Its sender has timed out waiting for this election, and would depose the winner.
                Kind::PreVote if self.after_sync.is_syncing_vote() => {}
                _ => self.raft.step(message),
            },
            Event::Snapshot(message, snapshot) => {
                self.finish_applying().await?;
                self.raft.step(message);
                self.perform_actions(Some(*snapshot)).await?;
            }
            Event::SnapshotSent { to, index } => self.raft.on_snapshot_sent(to, index),
            Event::Unreachable(id) => self.raft.on_unreachable(id),
            Event::Fatal(reason) => return Err(Error::Snapshot(reason)),
            Event::Removed => self.handle.mark_removed(),
            Event::Finalized(entry) => self.exit = Some(Exit::Finalized(entry)),
        }
        Ok(())
    }

    pub(super) fn on_tick(&mut self) {
        self.raft.set_fsync_ticks(self.after_sync.tick());
        // The election timer pauses during fsyncs, as in etcd. An etcd leader sends no heartbeats during its own.
        if self.raft.is_leader() && !self.transport.is_muted() || !self.after_sync.is_syncing() {
            self.raft.tick(rand::random());
        }
        self.exchange_disk_states();
        self.lead_if_disks_are_full();
        self.handle_stalls();
        self.tick_backlog();
        let log = self.raft.log();
        self.requests.tick(log.term_of(log.applied()).unwrap_or_default());
        self.expire_deferred();
        self.flush_if_due();
        self.expire_v2_keys();
    }

    fn flush_if_due(&mut self) {
        if !self.flushing.is_empty() {
            return;
        }
        let (options, log, Storage { wal, store, .. }) = (self.startup.options(), self.raft.log(), &self.storage);
        let is_due =
            self.is_flush_due || log.applied().saturating_sub(self.snapshot_index) >= options.snapshot_count.max(1);
        let is_log_needed = self.raft.active_followers().any(|(_, progress)| progress.is_catching_up());
        let excess = WalExcess::find(wal, store, options.catchup_entries, log.applied(), is_log_needed);
        if excess.index > log.start().index {
            self.start_flushing(excess.index);
        } else if is_due && !is_log_needed {
            let kept = options.catchup_entries.max(self.lag_of_connected_followers());
            self.start_flushing(log.applied().saturating_sub(kept));
        }
    }

    /// A follower that returns from a short partition must not need a snapshot. That takes a new connection, which an
    /// expired certificate prevents.
    fn lag_of_connected_followers(&self) -> u64 {
        let connected = self.raft.followers().filter(|(id, _)| self.transport.has_stream(*id));
        let lags = connected.map(|(_, progress)| self.raft.log().applied().saturating_sub(progress.matched));
        lags.filter(|lag| *lag <= MAX_STREAM_LAG).max().unwrap_or_default()
    }

    /// As in etcd 3.5, that is the leader's job.
    fn expire_v2_keys(&mut self) {
        let is_due = self.storage.summary.borrow().next_v2_expiration.is_some_and(|time| time <= Timestamp::now());
        // etcd 3.6 panics on the request.
        if is_due && self.raft.is_leader() && self.transport.peers().values().all(|peer| peer.version.minor == 5) {
            self.raft.propose(EntryKind::Normal, v2_store::Request::sync(Timestamp::now()).encode_to_vec().into());
        }
    }

    /// A proposal must be applied by the rules of its sender, so it can't wait for [`version::follow`].
    fn marker_for_older_etcd(&self, sender: u64) -> Option<Entry> {
        let peer = self.transport.peer_info(sender)?;
        (!peer.is_quorate && peer.version < self.storage.state().etcd_version).then(|| {
            let data = version::marker(self.handle.next_request_id(), peer.version).encode_to_vec().into();
            Entry { kind: EntryKind::Normal, position: Position::default(), data }
        })
    }

    fn on_proposal(&mut self, entry: Entry) {
        if entry.kind == EntryKind::ConfChangeV2 {
            self.propose_finalize();
        } else if let Some(entry) = self.admit(entry)
            && !self.propose(entry.kind, entry.data.clone())
        {
            self.deferred.push(Instant::now(), entry);
        }
    }
}
