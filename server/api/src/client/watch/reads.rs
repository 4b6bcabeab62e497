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

/// The watchers that listen for reads, by [`prefix`].
#[derive(Default)]
pub struct Reads(RwLock<HashMap<Bytes, BTreeMap<ListenerKey, Arc<Mailbox>>>>);

/// The address of a stream's mailbox, and a watch ID.
type ListenerKey = (usize, i64);

/// The reads that concern one stream.
#[derive(Default)]
pub(super) struct Mailbox {
    pub(super) unanswered: Mutex<Unanswered>,
    pub(super) notify: Notify,
}

#[derive(Default)]
pub(super) struct Unanswered {
    pub(super) watch_ids: BTreeSet<i64>,
    /// The revision and the time of the last read, also if it was answered.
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
            let mut unanswered = mailbox.unanswered.lock();
            (unanswered.revision, unanswered.at) = (unanswered.revision.max(revision), Some(Instant::now()));
            unanswered.watch_ids.insert(*watch_id);
            mailbox.notify.notify_one();
        }
    }

    pub(super) fn listen(self: &Arc<Self>, key: &Bytes, mailbox: &Arc<Mailbox>, watch_id: i64) -> Listener {
        let (prefix, key) = (key.slice_ref(prefix(key)), (Arc::as_ptr(mailbox).addr(), watch_id));
        self.0.write().entry(prefix.clone()).or_default().insert(key, Arc::clone(mailbox));
        Listener { reads: Arc::clone(self), prefix, key }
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
