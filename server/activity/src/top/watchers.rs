//! The open watchers. Most are older than a measurement, so they are tracked all the time.

use std::sync::Arc;

use bytes::Bytes;

use super::names;
use crate::{Access, Client, KeyRange};

/// A slab, which keeps a watcher down to one slot and one allocation.
#[derive(Default)]
pub(super) struct Watchers {
    slots: Vec<Option<Entry>>,
    vacant: Vec<usize>,
}

struct Entry {
    client: Arc<Client>,
    /// The key, followed by the range end.
    range: Box<[u8]>,
    key_bytes: usize,
}

impl Watchers {
    /// Returns the new watcher's slot.
    pub fn insert(&mut self, client: Arc<Client>, range: &KeyRange) -> usize {
        // With one more byte than the longest prefix, the range touches the same prefixes as before.
        let [key, end] = [&range.key, &range.range_end].map(|bound| names::truncate(bound, names::MAX_BYTES + 1));
        let slot = self.vacant.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(Entry { client, range: [key, end].concat().into(), key_bytes: key.len() });
        slot
    }

    pub fn remove(&mut self, slot: usize) {
        self.slots[slot] = None;
        self.vacant.push(slot);
    }

    pub fn slot_count(&self) -> usize {
        self.slots.len()
    }

    pub fn get(&self, slot: usize) -> Option<(Arc<Client>, KeyRange)> {
        let entry = self.slots[slot].as_ref()?;
        let (key, end) = entry.range.split_at(entry.key_bytes);
        let [key, range_end] = [key, end].map(Bytes::copy_from_slice);
        Some((entry.client.clone(), KeyRange { access: Access::Read, key, range_end }))
    }
}
