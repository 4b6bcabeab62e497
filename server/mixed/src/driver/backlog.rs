//! Stops a leader from appending while it can't commit.
//!
//! A follower with a hung disk still responds to heartbeats, so its leader stays without a quorum that can commit. Once
//! there is one, new writes would wait for the replication of all those whose clients have timed out.

use std::time::Duration;

use bytes::Bytes;
use quorate_wal::EntryKind;

use super::Driver;

/// How long a leader's commit index has stayed at `commit`, although it has later entries.
#[derive(Default)]
pub struct Backlog {
    commit: u64,
    age: Duration,
}

impl Driver {
    pub(super) fn tick_backlog(&mut self) {
        let log = self.raft.log();
        if self.raft.is_leader() && log.commit() == self.backlog.commit && log.commit() < log.last().index {
            self.backlog.age += self.startup.options().heartbeat;
        } else {
            self.backlog = Backlog { commit: log.commit(), age: Duration::ZERO };
        }
    }

    /// Passes a proposal to Raft. Returns false if it has no effect, and may be repeated.
    pub(super) fn propose(&mut self, kind: EntryKind, data: Bytes) -> bool {
        !self.is_commit_stalled() && self.raft.propose(kind, data)
    }

    fn is_commit_stalled(&self) -> bool {
        self.raft.is_leader()
            && self.raft.log().commit() == self.backlog.commit
            && self.backlog.age > self.handle.request_timeout()
    }
}
