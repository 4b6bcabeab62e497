//! A watcher: the client's request and the watcher's progress.

use super::batch::{self, MAX_MERGED_BATCHES};
use super::synced::Pending;
use super::{Delivery, Fragments, Frame, Hub, Kind, Range, Subscription, WatchBatch};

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
}

impl WatchSpec {
    fn fragments(&self) -> Fragments {
        if self.fragment { Fragments::Accepted } else { Fragments::Refused }
    }

    pub fn query(&self) -> Query {
        Query { range: self.range.clone(), filters: self.filters, prev_kv: self.prev_kv }
    }
}

/// The part of a request that decides what its events are. Watchers with the same query can share a read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Query {
    pub range: Range,
    pub filters: Filters,
    pub prev_kv: bool,
}

impl Query {
    pub(crate) fn selects(&self, kind: Kind, key: &[u8]) -> bool {
        !self.filters.excludes(kind) && self.range.contains(key)
    }
}

/// The kinds of events that the client doesn't want.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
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
    /// Whether the watcher reads history. Otherwise, it is synced and gets its events from the ring buffer.
    pub(super) is_lagging: bool,
    /// Whether no event was delivered since the last call of `Cursor::take_idle`.
    pub(super) is_idle: bool,
    /// The header revision of the watcher's last events or progress notification.
    pub(super) reported: i64,
    /// Events that were found in the current step and aren't delivered yet.
    pub(super) pending: Vec<Pending>,
}

impl Watcher {
    pub(super) fn new(spec: WatchSpec, subscription: Subscription, next_revision: i64) -> Self {
        Self { spec, subscription, next_revision, is_lagging: false, is_idle: true, reported: 0, pending: Vec::new() }
    }

    /// Adds the responses for events of whole revisions. If the watcher has no other events up to a later revision,
    /// `through` puts that in the last header.
    pub(super) fn respond(
        &mut self,
        watch_id: i64,
        events: Vec<Delivery>,
        through: Option<i64>,
        hub: &Hub,
        batches: &mut Vec<WatchBatch>,
    ) {
        debug_assert!(events.is_sorted_by_key(|event| event.revision));
        let mut responses = batch::split(events, MAX_MERGED_BATCHES * hub.options().batch_bytes).peekable();
        while let Some(events) = responses.next() {
            let last = events.last().map_or(0, |last| last.revision);
            let revision = through.filter(|_| responses.peek().is_none()).unwrap_or(last);
            debug_assert!(last <= revision, "a client that resumes after the header gets no event twice");
            debug_assert!(self.reported < events[0].revision, "no header or notification overtakes an event");
            (self.is_idle, self.reported) = (false, revision);
            batches.push(WatchBatch::Events { watch_id, revision, fragments: self.spec.fragments(), events });
        }
    }

    /// Returns whether events that this watcher needs may have been removed from the frame.
    pub(super) fn may_miss_events_of(&self, frame: &Frame) -> bool {
        let Some(gap) = &frame.gap else { return false };
        !self.is_lagging
            && frame.revision >= self.next_revision
            && gap.complete_through < self.subscription
            && gap.keys.as_ref().is_none_or(|keys| keys.overlaps(&self.spec.range))
    }

    /// Returns whether the watcher takes such events of its range from this frame.
    pub(super) fn wants(&self, frame: &Frame, kind: Kind) -> bool {
        !self.is_lagging && frame.revision >= self.next_revision && !self.spec.filters.excludes(kind)
    }
}
