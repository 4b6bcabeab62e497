//! A watch stream's inbox: the range of revisions that it has yet to read.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::needed::{NONE, Needed};

/// The revisions that may have events for one stream. The hub adds revisions, and the stream takes them. Only the first
/// and the last revision are stored, so the size doesn't grow.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The revisions, and the number of events that were added with them.
    unread: Mutex<(Option<RevisionSpan>, usize)>,
    /// For metrics: the events that the stream has taken but not delivered, and the watchers that wait behind them.
    pub(super) taken_events: AtomicUsize,
    pub(super) synced_watchers: AtomicUsize,
    /// The oldest revision that the stream has taken but not delivered, or that a lagging watcher must read.
    pub(super) needed: Needed,
    notify: Notify,
    /// Sequence number of the last `Hub::publish` call with an event for the stream, so that each call wakes the stream
    /// only once.
    publication: AtomicU64,
    /// Whether to wake the stream when the next revision is published, even without an event for it.
    pub(super) waiting: AtomicBool,
    /// The stream's newest subscription.
    pub(super) subscription: AtomicU64,
}

/// The first and the last revision with events for the stream. Revisions in between may have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RevisionSpan {
    pub(super) first: i64,
    pub(super) last: i64,
}

impl RevisionSpan {
    pub(super) fn join(self, other: Option<Self>) -> Self {
        other.map_or(self, |other| Self { first: self.first.min(other.first), last: self.last.max(other.last) })
    }
}

impl Inbox {
    /// Records that the revisions in `span` have events for this stream. Returns true if the caller must wake the
    /// stream. That happens once per `Hub::publish` call, which `publication` identifies.
    pub(super) fn add(&self, span: RevisionSpan, publication: u64) -> bool {
        {
            let (held, events) = &mut *self.unread.lock();
            *held = Some(span.join(*held));
            *events += 1;
        }
        self.publication.swap(publication, Ordering::Relaxed) != publication
    }

    pub(super) fn take(&self) -> (Option<RevisionSpan>, usize) {
        std::mem::take(&mut *self.unread.lock())
    }

    /// Estimates the number of events that the stream has yet to deliver.
    pub(super) fn pending_events(&self) -> usize {
        self.unread.lock().1 + self.taken_events.load(Ordering::Relaxed)
    }

    /// Returns the first revision that the stream hasn't taken yet, or [`NONE`].
    pub(super) fn first_unread(&self) -> i64 {
        self.unread.lock().0.map_or(NONE, |span| span.first)
    }

    pub(super) fn has_unread(&self) -> bool {
        self.unread.lock().0.is_some()
    }

    pub(super) fn wake(&self) {
        self.notify.notify_one();
    }

    pub(super) async fn woken(&self) {
        self.notify.notified().await;
    }
}
