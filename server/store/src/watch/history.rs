//! The interface through which watchers read the MVCC history.

use bytes::Bytes;

use super::{Event, Query, Range};
use crate::kv::revision::Revision;

/// Access to the history, for streams that need revisions that are no longer buffered in memory. Methods that read the
/// disk are called only on threads that may block. The other methods read only memory, as documented on each. Every
/// call sees all revisions that were published before it.
pub trait History: Send + Sync + 'static {
    /// Returns the query's first events from `from` on, up to the main revision `to`. Only a query with `prev_kv` gets
    /// [`Event::prev`]. If a part of that range is compacted, events may be missing, so the caller must check
    /// [`History::compact_revision`] afterwards.
    fn events(&self, query: &Query, from: Revision, to: i64, limit: Limit) -> Result<Events, Error>;

    /// Returns the encoded `mvccpb.KeyValue` that was written at this revision, if it still exists.
    fn kv_at(&self, revision: Revision) -> Result<Option<Bytes>, Error>;

    /// Like [`History::kv_at`], but returns `None` unless the pair is at hand. Reads only memory and never blocks.
    fn cached_kv_at(&self, _revision: Revision) -> Option<Bytes> {
        None
    }

    /// Returns the first revision `>= from` that changed a key in the range, or the current revision + 1 if there is no
    /// such change. May underestimate, but not below `from`. Reads only memory and never blocks.
    fn next_change(&self, _range: &Range, from: i64) -> i64 {
        from
    }

    /// Returns the newest readable revision. Reads only memory.
    fn revision(&self) -> i64;

    /// Returns the revision below which the history is removed. 0 or less if nothing was compacted. Reads only memory.
    fn compact_revision(&self) -> i64;
}

/// The size at which a read of events stops. It takes at least one event.
#[derive(Debug, Clone, Copy)]
pub struct Limit {
    pub between_revisions_bytes: usize,
    /// At least as large.
    pub within_revision_bytes: usize,
}

impl Limit {
    pub const NONE: Self = Self::at(usize::MAX);

    pub const fn at(bytes: usize) -> Self {
        Self { between_revisions_bytes: bytes, within_revision_bytes: bytes }
    }

    /// Returns whether a read that has `bytes` up to the main revision `last` stops before an event of `next`.
    pub(crate) fn is_reached(self, bytes: usize, last: Option<i64>, next: i64) -> bool {
        last.is_some_and(|last| {
            bytes >= if last == next { self.within_revision_bytes } else { self.between_revisions_bytes }
        })
    }
}

/// The result of a read, in ascending order.
#[derive(Debug, Default)]
pub struct Events {
    pub list: Vec<(Revision, Event)>,
    /// Where to continue, if the limit has ended the read. It is within the last event's revision only if that
    /// revision has more events.
    pub rest: Option<Revision>,
    pub(crate) bytes: usize,
}

impl Events {
    pub(crate) fn last_revision(&self) -> Option<i64> {
        self.list.last().map(|(at, _)| at.main)
    }

    /// Ends the read before `next` if it has reached the limit, and returns whether it has.
    pub(crate) fn ends_before(&mut self, next: Revision, limit: Limit) -> bool {
        self.rest = limit.is_reached(self.bytes, self.last_revision(), next.main).then_some(next);
        self.rest.is_some()
    }

    pub(crate) fn push(&mut self, at: Revision, event: Event) {
        self.bytes += event.cost();
        self.list.push((at, event));
    }

    /// Takes the first of `events` that the query selects.
    pub(super) fn collect<'a>(
        events: impl Iterator<Item = (Revision, &'a Event)>,
        query: &Query,
        limit: Limit,
    ) -> Self {
        let mut all = Self::default();
        for (at, event) in events.filter(|(_, event)| query.selects(event.kind, &event.key)) {
            if all.ends_before(at, limit) {
                break;
            }
            all.push(at, Event { prev: event.prev.filter(|_| query.prev_kv), ..event.clone() });
        }
        all
    }
}

/// The reason why the history couldn't be read. The watch stream then ends, and the client must start a new one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the history")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the task that read the history did not finish")]
    Task(#[source] tokio::task::JoinError),
    #[error("other watch streams hold the memory for large revisions; retry, or use another member")]
    NoMemory,
}

impl Error {
    pub fn storage(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Storage(source.into())
    }
}
