//! The interface through which watchers read the MVCC history.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use super::{Event, Frame, Range};
use crate::kv::revision::Revision;

/// Returns whether to keep the events of a key.
pub type KeyFilter<'a> = &'a dyn Fn(&[u8]) -> bool;

/// Takes an event. Returns `Break` to refuse it and all later ones.
pub type EventVisitor<'a> = &'a mut dyn FnMut(Event) -> Result<ControlFlow<()>, Error>;

/// Access to the history, for streams that need revisions that are no longer buffered in memory. Methods that read the
/// disk are called only on threads that may block. The other methods read only memory, as documented on each. Every
/// call sees all revisions that were published before it.
pub trait History: Send + Sync + 'static {
    /// Returns all frames within `from..=to`, in ascending order. May stop early after about `limit_bytes`, but always
    /// returns at least the first frame. An empty result means that this range has no events. If a part of the range is
    /// compacted, frames may be missing, so the caller must check [`History::compact_revision`] afterwards.
    ///
    /// The frames have only the events of `wanted` keys. A large revision ends the result with an empty frame, which
    /// has a gap for all watchers.
    fn events(&self, from: i64, to: i64, limit_bytes: usize, wanted: KeyFilter<'_>) -> Result<Vec<Arc<Frame>>, Error>;

    /// Calls `each` with the events within `range`, from `from` to the end of its main revision. Returns the sub
    /// revision of the event that `each` refuses. The caller must check [`History::compact_revision`] afterwards.
    fn visit_revision(&self, from: Revision, range: &Range, each: EventVisitor<'_>) -> Result<Option<i64>, Error>;

    /// Returns the encoded `mvccpb.KeyValue` that was written at this revision, if it still exists.
    fn kv_at(&self, revision: Revision) -> Result<Option<Bytes>, Error>;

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
