//! The in-memory cache of recent Raft entries.

use std::collections::VecDeque;

use super::entry::Entry;

/// Cache of the newest entries, contiguous up to the end of the Raft log.
///
/// Its size in bytes is bounded, except that entries that aren't durable yet are never evicted, because they can't be
/// read from disk.
pub(super) struct TailCache {
    slots: VecDeque<Slot>,
    bytes: usize,
    bytes_max: usize,
    /// The next call of [`TailCache::evict_old`] evicts the entries of all appends up to this sequence number. They
    /// were already durable at the previous call.
    old_seq: Option<u64>,
}

struct Slot {
    entry: Entry,
    /// Sequence number of the append that added the entry; see [`TailCache::shrink`].
    append_seq: u64,
}

impl TailCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { slots: VecDeque::new(), bytes: 0, bytes_max, old_seq: None }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn set_limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.slots.front().map(|slot| slot.entry.position.index)
    }

    /// Adds `entry`, which must directly follow the last cached entry.
    pub(super) fn push(&mut self, entry: Entry, append_seq: u64) {
        debug_assert!(self.slots.back().is_none_or(|last| last.entry.position.index + 1 == entry.position.index));
        debug_assert!(self.slots.back().is_none_or(|last| last.append_seq <= append_seq));
        self.bytes += entry.memory_bytes();
        self.slots.push_back(Slot { entry, append_seq });
    }

    /// Returns the cached entries from `index` on. `index` must not precede the first cached entry.
    pub(super) fn entries_from(&self, index: u64) -> impl Iterator<Item = &Entry> {
        let first = self.first_index().unwrap_or(index);
        debug_assert!(first <= index, "entry {index} precedes the cache");
        let skip = usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX).min(self.slots.len());
        self.slots.range(skip..).map(|slot| &slot.entry)
    }

    /// Returns the index of the first entry that isn't durable yet, see [`TailCache::shrink`].
    pub(super) fn first_unsynced(&self, durable_seq: u64) -> Option<u64> {
        let durable = self.slots.partition_point(|slot| slot.append_seq <= durable_seq);
        self.slots.get(durable).map(|slot| slot.entry.position.index)
    }

    pub(super) fn truncate_after(&mut self, index: u64) {
        while self.slots.back().is_some_and(|slot| slot.entry.position.index > index) {
            self.pop(VecDeque::pop_back);
        }
    }

    /// Drops the entries through `index`, durable or not, because they are purged.
    pub(super) fn purge_through(&mut self, index: u64) {
        while self.slots.front().is_some_and(|slot| slot.entry.position.index <= index) {
            self.pop(VecDeque::pop_front);
        }
    }

    /// Evicts the oldest durable entries until the cache fits its limit. Appends are numbered, and those up to
    /// `durable_seq` are fsynced. A Raft index couldn't express this, because it can be truncated and written again.
    pub(super) fn shrink(&mut self, durable_seq: u64) {
        while self.bytes > self.bytes_max && self.slots.front().is_some_and(|slot| slot.append_seq <= durable_seq) {
            self.pop(VecDeque::pop_front);
        }
    }

    /// Evicts entries by age: each call removes those that were already durable at the previous call. The newest entry
    /// always stays. Returns the evicted entries, so that the caller can free them outside the lock.
    pub(super) fn evict_old(&mut self, durable_seq: u64) -> Vec<Entry> {
        let old_seq = self.old_seq.replace(durable_seq);
        let old = old_seq.map_or(0, |old| self.slots.partition_point(|slot| slot.append_seq <= old));
        let count = old.min(self.slots.len().saturating_sub(1));
        let evicted: Vec<Entry> = self.slots.drain(..count).map(|slot| slot.entry).collect();
        self.bytes -= evicted.iter().map(Entry::memory_bytes).sum::<usize>();
        self.slots.shrink_to(2 * self.slots.len());
        evicted
    }

    fn pop(&mut self, take: fn(&mut VecDeque<Slot>) -> Option<Slot>) {
        if let Some(slot) = take(&mut self.slots) {
            self.bytes -= slot.entry.memory_bytes();
            debug_assert!(self.bytes == 0 || !self.slots.is_empty(), "an empty cache has no bytes");
        }
    }
}
