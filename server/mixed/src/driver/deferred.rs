//! Peers' proposals that the leader can't append yet, as during a leadership transfer or a stalled commit.
//!
//! etcd drops such a proposal, and its client waits for a timeout. This member tries again. Later writes wait behind
//! them, or one whose client has given up could overwrite its successor.

use std::time::Duration;

use bytes::Bytes;
use quorate_wal::{Entry, EntryKind};
use tokio::time::Instant;

use super::Driver;

const MAX_ENTRIES: usize = 4096;
const MAX_BYTES: usize = 32 << 20;

#[derive(Default)]
pub struct Deferred {
    /// With their arrival times.
    entries: Vec<(Instant, Entry)>,
    bytes: usize,
}

impl Deferred {
    /// Drops the entry if the queue is full.
    pub fn push(&mut self, arrived: Instant, entry: Entry) {
        if self.entries.len() < MAX_ENTRIES && self.bytes < MAX_BYTES {
            self.bytes += entry.data.len();
            self.entries.push((arrived, entry));
        }
    }

    fn expire(&mut self, timeout: Duration) {
        self.entries.retain(|(arrived, _)| arrived.elapsed() < timeout);
        self.bytes = self.entries.iter().map(|(_, entry)| entry.data.len()).sum();
    }
}

impl Driver {
    /// Passes a proposal to Raft. Returns false if it has no effect, and may be repeated.
    pub(super) fn propose(&mut self, kind: EntryKind, data: Bytes) -> bool {
        if kind == EntryKind::ConfChange {
            self.disarm_before_own_removal(&data);
        }
        let has_earlier = || self.deferred.entries.iter().any(|(_, entry)| entry.kind == EntryKind::Normal);
        !(kind == EntryKind::Normal && has_earlier()) && self.propose_within_backlog(kind, data)
    }

    /// A peer's client waits for a request timeout, unless the leader changes.
    pub(super) fn expire_deferred(&mut self) {
        let timeout =
            if self.raft.is_leader() { self.handle.request_timeout() } else { 2 * self.startup.options().election };
        self.deferred.expire(timeout);
    }

    pub(super) fn retry_deferred(&mut self) {
        // A change was validated against the membership before the pending one.
        let has_pending_change = self.raft.log().pending_change().is_some();
        for (arrived, entry) in std::mem::take(&mut self.deferred).entries {
            let is_stale = has_pending_change && entry.kind != EntryKind::Normal;
            if !is_stale && !self.propose(entry.kind, entry.data.clone()) {
                self.deferred.push(arrived, entry);
            }
        }
    }
}
