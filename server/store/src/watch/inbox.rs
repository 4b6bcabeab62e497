//! A watch stream's inbox: the revisions that it has yet to read.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::needed::{NONE, Needed};

/// Beyond this number of spans, the last one grows, and then includes revisions without events for the stream.
const MAX_SPANS: usize = 128;

/// The hub adds the revisions with events for one stream, and the stream takes them.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The revisions, and the number of events that were added with them.
    unread: Mutex<(Unread, usize)>,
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

/// An inclusive range of revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RevisionSpan {
    pub(super) first: i64,
    pub(super) last: i64,
}

/// The revisions that may have events for a stream, in ascending order. With them, a stream skips the events of others.
#[derive(Debug, Default)]
pub(super) struct Unread(VecDeque<RevisionSpan>);

impl Unread {
    pub(super) fn add(&mut self, mut span: RevisionSpan) {
        while let Some(&back) = self.0.back().filter(|back| back.last >= span.first - 1 || self.0.len() == MAX_SPANS) {
            span = RevisionSpan { first: span.first.min(back.first), last: span.last.max(back.last) };
            self.0.pop_back();
        }
        self.0.push_back(span);
    }

    pub(super) fn remove_through(&mut self, revision: i64) {
        self.0.drain(..self.0.partition_point(|span| span.last <= revision));
        if let Some(front) = self.0.front_mut() {
            front.first = front.first.max(revision + 1);
        }
    }

    pub(super) fn first(&self) -> Option<i64> {
        self.0.front().map(|span| span.first)
    }

    pub(super) fn last(&self) -> Option<i64> {
        self.0.back().map(|span| span.last)
    }

    pub(super) fn spans(&self) -> impl Iterator<Item = RevisionSpan> {
        self.0.iter().copied()
    }
}

impl Inbox {
    /// Records that the revisions in `span` have this number of events for this stream. Returns true if the caller must
    /// wake the stream. That happens once per `Hub::publish` call, which `publication` identifies.
    pub(super) fn add(&self, span: RevisionSpan, events: usize, publication: u64) -> bool {
        {
            let (unread, count) = &mut *self.unread.lock();
            unread.add(span);
            *count += events;
        }
        self.publication.swap(publication, Ordering::Relaxed) != publication
    }

    /// Moves the revisions to `into`, and returns their number of events.
    pub(super) fn take(&self, into: &mut Unread) -> usize {
        let (unread, count) = &mut *self.unread.lock();
        unread.0.drain(..).for_each(|span| into.add(span));
        std::mem::take(count)
    }

    /// Estimates the number of events that the stream has yet to deliver.
    pub(super) fn pending_events(&self) -> usize {
        self.unread.lock().1 + self.taken_events.load(Ordering::Relaxed)
    }

    /// Returns the first revision that the stream hasn't taken yet, or [`NONE`].
    pub(super) fn first_unread(&self) -> i64 {
        self.unread.lock().0.first().unwrap_or(NONE)
    }

    pub(super) fn wake(&self) {
        self.notify.notify_one();
    }

    pub(super) async fn woken(&self) {
        self.notify.notified().await;
    }
}
