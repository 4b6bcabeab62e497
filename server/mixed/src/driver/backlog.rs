//! Limits what a leader appends while it can't commit.
//!
//! A follower with a hung disk still responds to heartbeats, so its leader stays without a quorum that can commit. Once
//! there is one, new writes would wait for the replication of all those whose clients have timed out. etcd's leader
//! steps down after one or two election timeouts instead.

use std::time::Duration;

use bytes::Bytes;
use quorate_wal::EntryKind;

use super::Driver;

/// Appended after an election timeout without a commit. Small writes then still outlast a slow fsync.
const MAX_STALLED_BYTES: usize = 256 << 10;

/// How long a leader's commit index has stayed at `commit`, although it has later entries.
#[derive(Default)]
pub struct Backlog {
    commit: u64,
    age: Duration,
    /// Appended since `age` exceeded the election timeout.
    stalled_bytes: usize,
}

impl Driver {
    pub(super) fn tick_backlog(&mut self) {
        let log = self.raft.log();
        if self.raft.is_leader() && log.commit() == self.backlog.commit && log.commit() < log.last().index {
            self.backlog.age += self.startup.options().heartbeat;
        } else {
            self.backlog = Backlog { commit: log.commit(), ..Backlog::default() };
        }
    }

    /// Returns false if the limit or Raft refuses the proposal.
    pub(super) fn propose_within_backlog(&mut self, kind: EntryKind, data: Bytes) -> bool {
        if !self.is_commit_stalled() {
            return self.raft.propose(kind, data);
        }
        let stalled_bytes = self.backlog.stalled_bytes + data.len();
        let is_appended = stalled_bytes <= MAX_STALLED_BYTES && self.raft.propose(kind, data);
        if is_appended {
            self.backlog.stalled_bytes = stalled_bytes;
        }
        is_appended
    }

    fn is_commit_stalled(&self) -> bool {
        self.raft.is_leader()
            && self.raft.log().commit() == self.backlog.commit
            && self.backlog.age > self.startup.options().election
    }
}
