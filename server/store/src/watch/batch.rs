//! The result of a cursor's step: the contents of watch responses.

use bytes::Bytes;

use super::{Event, Kind};

/// Upper bound of the bytes that an event's encoding adds to its key-value pairs.
pub(super) const EVENT_OVERHEAD_BYTES: usize = 32;
/// A response with several revisions has at most this multiple of `batch_bytes`, however large its step is. Most
/// clients refuse messages of more than 4 MiB.
pub(super) const MAX_MERGED_BATCHES: usize = 4;

/// The content of one watch response.
#[derive(Debug)]
pub enum WatchBatch {
    /// Events in ascending order. `revision` is for the message's header: the watcher then has all events up to it,
    /// so its client may resume after it.
    Events { watch_id: i64, revision: i64, fragments: Fragments, events: Vec<Delivery> },
    /// The watcher was removed, because the next revision that it needs is compacted, or too large for this member.
    Compacted { watch_id: i64, compact_revision: i64 },
}

/// Whether a revision may be split between responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fragments {
    Refused,
    Accepted,
    /// The revision continues in the stream's next batch, unless that cancels the watcher.
    Continued,
}

/// One event for one watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    pub revision: i64,
    pub kind: Kind,
    /// See [`Event::kv`].
    pub kv: Bytes,
    /// The encoded `prev_kv`, if the watcher requested it and it isn't compacted.
    pub previous: Option<Bytes>,
}

impl Delivery {
    pub(super) fn new(revision: i64, event: &Event, previous: Option<Bytes>) -> Self {
        Self { revision, kind: event.kind, kv: event.kv.clone(), previous }
    }

    /// Returns an upper bound of the encoded size.
    pub(super) fn bytes(&self) -> usize {
        EVENT_OVERHEAD_BYTES + self.kv.len() + self.previous.as_ref().map_or(0, Bytes::len)
    }
}

/// Divides a watcher's events into responses of up to `limit_bytes`, but never within a revision.
pub(super) fn split(mut events: Vec<Delivery>, limit_bytes: usize) -> impl Iterator<Item = Vec<Delivery>> {
    let (mut starts, mut at, mut bytes) = (Vec::new(), 0, 0);
    for revision in events.chunk_by(|one, next| one.revision == next.revision) {
        let revision_bytes = revision.iter().map(Delivery::bytes).sum::<usize>();
        if at > 0 && bytes + revision_bytes > limit_bytes {
            starts.push(at);
            bytes = 0;
        }
        (at, bytes) = (at + revision.len(), bytes + revision_bytes);
    }
    let later: Vec<_> = starts.into_iter().rev().map(|start| events.split_off(start)).collect();
    Some(events).filter(|first| !first.is_empty()).into_iter().chain(later.into_iter().rev())
}
