//! A watcher: the client's request and the watcher's progress.

use super::{Delivery, Fragments, Frame, Kind, Range, Subscription};

/// A client's request to watch a range.
#[derive(Debug, Clone)]
pub struct WatchSpec {
    pub range: Range,
    /// The first revision to deliver, which may be in the past or in the future. 0 means the next revision.
    pub start_revision: i64,
    pub filters: Filters,
    /// Whether events contain the version that they replaced.
    pub prev_kv: bool,
    /// Whether the events of one revision may be split into several messages.
    pub fragment: bool,
    /// Whether the client gets progress notifications while there are no events.
    pub progress_notify: bool,
}

impl WatchSpec {
    pub(super) fn fragments(&self) -> Fragments {
        if self.fragment { Fragments::Accepted } else { Fragments::Refused }
    }
}

/// The kinds of events that the client doesn't want.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Filters {
    pub no_put: bool,
    pub no_delete: bool,
}

impl Filters {
    pub fn excludes(self, kind: Kind) -> bool {
        match kind {
            Kind::Put => self.no_put,
            Kind::Delete => self.no_delete,
        }
    }
}

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) spec: WatchSpec,
    subscription: Subscription,
    /// Events before this revision aren't delivered: the watcher has already received them, or they are before its
    /// start.
    pub(super) next_revision: i64,
    /// Whether the watcher lags and reads history. Otherwise, it gets its events from the in-memory ring buffer.
    pub(super) unsynced: bool,
    /// Whether no event was delivered since the last call of `Cursor::progress_notify_ids`.
    pub(super) is_idle: bool,
    /// Events that were found in the current step and aren't delivered yet.
    pub(super) pending: Vec<Delivery>,
}

impl Watcher {
    pub(super) fn new(spec: WatchSpec, subscription: Subscription, next_revision: i64) -> Self {
        Self { spec, subscription, next_revision, unsynced: false, is_idle: true, pending: Vec::new() }
    }

    /// Returns whether a step delivers to this watcher. If `catching_up_from` is `None`, it is for synced watchers.
    /// Otherwise it replays history from that revision, for the lagging watchers that need nothing earlier.
    pub(super) fn is_served(&self, catching_up_from: Option<i64>) -> bool {
        match catching_up_from {
            Some(from) => self.unsynced && self.next_revision >= from,
            None => !self.unsynced,
        }
    }

    /// Returns whether events that this watcher needs may have been removed from the frame.
    pub(super) fn may_miss_events_of(&self, frame: &Frame) -> bool {
        let Some(gap) = &frame.gap else { return false };
        frame.revision >= self.next_revision
            && gap.complete_through < self.subscription
            && gap.keys.as_ref().is_none_or(|keys| keys.overlaps(&self.spec.range))
    }

    pub(super) fn wants(&self, frame: &Frame, kind: Kind) -> bool {
        frame.revision >= self.next_revision && !self.spec.filters.excludes(kind)
    }
}
