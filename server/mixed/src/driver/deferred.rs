//! Peers' proposals that the leader can't append yet, as during a leadership transfer or a stalled commit.
//!
//! etcd drops such a proposal, and its client waits for a timeout. This member tries again.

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
    pub fn push(&mut self, entry: Entry) {
        if self.entries.len() < MAX_ENTRIES && self.bytes < MAX_BYTES {
            self.bytes += entry.data.len();
            self.entries.push((Instant::now(), entry));
        }
    }

    fn retain(&mut self, mut keep: impl FnMut(Instant, &Entry) -> bool) {
        self.entries.retain(|(arrived, entry)| keep(*arrived, entry));
        self.bytes = self.entries.iter().map(|(_, entry)| entry.data.len()).sum();
    }
}

impl Driver {
    /// A peer's client waits for a request timeout, unless the leader changes.
    pub(super) fn expire_deferred(&mut self) {
        let timeout =
            if self.raft.is_leader() { self.handle.request_timeout() } else { 2 * self.startup.options().election };
        self.deferred.retain(|arrived, _| arrived.elapsed() < timeout);
    }

    pub(super) fn retry_deferred(&mut self) {
        let mut deferred = std::mem::take(&mut self.deferred);
        // A change was validated against the membership before the pending one.
        if self.raft.log().pending_change().is_some() {
            deferred.retain(|_, entry| entry.kind == EntryKind::Normal);
        }
        deferred.retain(|_, entry| !self.propose(entry.kind, entry.data.clone()));
        self.deferred = deferred;
    }
}
