//! Tells watch streams about linearizable reads of the prefixes that they watch.
//!
//! Before Kubernetes' API server serves a consistent read from its cache, it reads the resource's prefix to learn the
//! current revision. Then it waits until its watch of that prefix reports as much progress.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;

/// A prefix has one cache in each API server. The limit bounds the notifications that one read can cause.
const MAX_LISTENERS: usize = 16;

/// The watchers that listen for reads, by [`prefix`].
#[derive(Default)]
pub struct Reads(RwLock<HashMap<Bytes, BTreeMap<ListenerKey, Arc<Mailbox>>>>);

/// The address of a stream's mailbox, and a watch ID.
type ListenerKey = (usize, i64);

/// The reads that concern one stream.
#[derive(Default)]
pub(super) struct Mailbox {
    pub(super) pending: Mutex<PendingReads>,
    pub(super) notify: Notify,
}

#[derive(Default)]
pub(super) struct PendingReads {
    pub(super) watch_ids: BTreeSet<i64>,
    /// The revision and the time of the last read, also after its notification.
    pub(super) revision: i64,
    pub(super) at: Option<Instant>,
}

/// A watcher listens until this is dropped.
pub(super) struct Listener {
    reads: Arc<Reads>,
    prefix: Bytes,
    key: ListenerKey,
}

impl Reads {
    pub fn record(&self, key: &[u8], revision: i64) {
        for ((_, watch_id), mailbox) in self.0.read().get(prefix(key)).into_iter().flatten() {
            let mut pending = mailbox.pending.lock();
            (pending.revision, pending.at) = (pending.revision.max(revision), Some(Instant::now()));
            pending.watch_ids.insert(*watch_id);
            mailbox.notify.notify_one();
        }
    }

    /// Returns `None` if the prefix has too many listeners.
    pub(super) fn listen(self: &Arc<Self>, key: &Bytes, mailbox: &Arc<Mailbox>, watch_id: i64) -> Option<Listener> {
        let (prefix, key) = (key.slice_ref(prefix(key)), (Arc::as_ptr(mailbox).addr(), watch_id));
        let mut all = self.0.write();
        let listeners = Some(all.entry(prefix.clone()).or_default()).filter(|found| found.len() < MAX_LISTENERS)?;
        listeners.insert(key, Arc::clone(mailbox));
        Some(Listener { reads: Arc::clone(self), prefix, key })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut all = self.reads.0.write();
        if all.get_mut(&self.prefix).is_some_and(|found| found.remove(&self.key).is_some() && found.is_empty()) {
            all.remove(&self.prefix);
        }
    }
}

/// The API server reads `/registry/pods`, and watches `/registry/pods/`.
fn prefix(key: &[u8]) -> &[u8] {
    key.strip_suffix(b"/").unwrap_or(key)
}
