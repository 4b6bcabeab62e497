//! The events of one revision.

mod watched;

use bytes::Bytes;
pub use watched::WatchedEvents;

use super::KeyBounds;
use crate::kv::revision::Revision;

/// The changes of one revision, in the order in which they were applied. They are delivered to a watcher together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    pub revision: i64,
    pub gap: Option<Box<Gap>>,
    pub events: Box<[Event]>,
}

/// Describes the watchers whose events may be missing from a frame. They must read its revision from history. The
/// default describes all watchers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gap {
    /// The frame is complete for watchers up to this subscription.
    pub complete_through: Subscription,
    /// Includes all keys of the revision.
    pub keys: Option<KeyBounds>,
}

/// Numbers a hub's watchers in the order of their creation, from 1.
pub type Subscription = u64;

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub kind: Kind,
    pub key: Bytes,
    /// The encoded `mvccpb.KeyValue` that watchers receive. For a deletion, it has only the key and the `mod_revision`.
    pub kv: Bytes,
    /// Whether the key didn't exist before this put. Its `create_revision` is then equal to its `mod_revision`, and
    /// there is no previous version.
    pub create: bool,
    /// The revision of the key's previous version (`prev_kv`). `None` if there is none, or if it isn't known.
    pub prev: Option<Revision>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    Put,
    Delete,
}

impl Frame {
    /// Returns the memory that this frame takes, in bytes: its content and a fixed estimate for the structures around
    /// it.
    pub fn cost(&self) -> usize {
        const FRAME_OVERHEAD_BYTES: usize = 96;
        FRAME_OVERHEAD_BYTES + self.events.iter().map(Event::cost).sum::<usize>()
    }
}

impl Event {
    pub(crate) const OVERHEAD_BYTES: usize = 160;

    pub(crate) fn cost(&self) -> usize {
        Self::OVERHEAD_BYTES + self.key.len() + self.kv.len()
    }
}
