//! The write transaction in which one batch of Raft entries is applied.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::mark;

use super::Rules;
use crate::backend::{Batch, Family};
use crate::error::Error;
use crate::integrity::checksums;
use crate::kv::index::Index;
use crate::kv::read::{KEYS_PER_LOCK, ReadMemory, SelectedVersion, size::PAIR_OVERHEAD_BYTES};
use crate::kv::revision::Revision;
use crate::kv::row::{KeyValueRef, RowKey, key_range};
use crate::kv::{ReadSource, Selection};
use crate::observer::OpCounts;
use crate::options::Options;
use crate::partial;
use crate::size::row_bytes;
use crate::state::{State, meta};
use crate::watch::{Event, Frame, Hub, Kind, WatchedEvents};

/// Write transaction for one batch of Raft entries: the locked state and the pending writes. Reads see the pending
/// writes.
pub(super) struct Execution<'a> {
    pub(super) state: &'a mut State,
    pub(super) rules: Rules,
    /// Index of the entry that is being applied.
    pub(super) index: u64,
    /// Whether this member needs the response to that entry. It must not affect the rows.
    pub(super) is_awaited: bool,
    response_memory: ReadMemory,
    pub(super) batch: Batch,
    /// Approximate memory of `batch` and `frames`.
    pub(super) bytes: usize,
    pub(super) frames: Vec<Arc<Frame>>,
    /// Operation counts of this batch, for metrics.
    pub(super) counts: OpCounts,
    /// Index and row checksum ([`checksums::hash_row`]) of each applied entry.
    pub(super) checksums: Vec<(u64, u64)>,
    /// Whether the entry that is being applied is exempt from the quotas.
    pub(super) is_exempt: bool,
    /// The first revision that this batch can write.
    first_revision: i64,
    options: &'a Options,
    hub: &'a Hub,
    changes: Changes,
}

/// The key changes of the entry that is being applied. They share one main revision.
#[derive(Default)]
struct Changes {
    count: i64,
    checksum: u64,
    /// The events whose rows aren't stored yet, and their memory.
    events: Vec<Event>,
    bytes: usize,
    /// Present once rows were stored [in parts](partial).
    watched: Option<WatchedEvents>,
}

impl<'a> Execution<'a> {
    pub(super) fn new(state: &'a mut State, hub: &'a Hub, rules: Rules, options: &'a Options) -> Self {
        Self {
            first_revision: state.revision + 1,
            state,
            rules,
            index: 0,
            is_awaited: false,
            response_memory: ReadMemory::new(options),
            batch: Batch::default(),
            bytes: 0,
            frames: Vec::new(),
            counts: OpCounts::default(),
            checksums: Vec::new(),
            is_exempt: false,
            options,
            hub,
            changes: Changes::default(),
        }
    }

    /// Returns the revision for a response header: the next revision if the current entry has written a key, otherwise
    /// the current revision.
    pub(super) fn revision(&self) -> i64 {
        self.state.revision + i64::from(self.changes.count > 0)
    }

    /// Reads a part of the response, which takes `bytes` besides its ranges. If memory runs out, the entry continues
    /// as if nobody awaited it.
    pub(super) fn read_for_response<T>(
        &mut self,
        bytes: usize,
        read: impl FnOnce(&Self) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        if !self.is_awaited {
            return Ok(None);
        }
        match self.response_memory.reserve(bytes).and_then(|()| read(self)) {
            Err(Error::NoMemory) => {
                self.is_awaited = false;
                Ok(None)
            }
            part => part.map(Some),
        }
    }

    /// Finishes the current entry. If it has changed keys, its changes become one revision.
    pub(super) fn finish_entry(&mut self) {
        let Changes { count, checksum, mut events, bytes: _, watched } = mem::take(&mut self.changes);
        self.response_memory.reset();
        self.checksums.push((self.index, checksum));
        if count == 0 {
            debug_assert!(events.is_empty() && watched.is_none(), "every event has a revision");
            return;
        }
        self.state.revision += 1;
        let frame = match watched {
            None => Frame { revision: self.state.revision, gap: None, events: events.into_boxed_slice() },
            Some(mut watched) => {
                mark!("store: revision is stored in parts");
                partial::unmark(&mut self.batch);
                watched.append(self.hub, &mut events);
                watched.into_frame(self.state.revision)
            }
        };
        self.bytes += frame.cost();
        self.frames.push(Arc::new(frame));
    }

    /// Returns whether the last revision was stored in parts. It must then end the batch, which removes the marker.
    pub(super) fn is_partly_stored(&self) -> bool {
        self.frames.last().is_some_and(|frame| frame.gap.is_some())
    }

    fn next_revision(&self) -> Revision {
        Revision::new(self.state.revision + 1, self.changes.count)
    }

    /// Writes a new version of a key.
    pub(super) fn put_key(&mut self, key: &[u8], value: &[u8], lease: i64) -> Result<(), Error> {
        let at = self.next_revision();
        self.state.quotas.record(&self.state.index, key, Some(value.len() as u64));
        let (version, replaced) = self.state.index.put(key, at, value.len());
        let prev = self.prev_revision(key, replaced);
        let pair = KeyValueRef {
            key,
            create_revision: version.created,
            mod_revision: at.main,
            version: version.version,
            value,
            lease,
        };
        let kv = pair.encode();
        self.state.leases.attach(key, lease);
        let create = version.version == 1;
        self.push(
            RowKey::put(at),
            kv.clone(),
            Event { kind: Kind::Put, key: kv.slice(key_range(key)), kv, create, prev },
        )
    }

    /// Deletes a key, if it exists.
    pub(super) fn delete_key(&mut self, key: &[u8]) -> Result<(), Error> {
        let at = self.next_revision();
        self.state.quotas.record(&self.state.index, key, None);
        let Some(deleted) = self.state.index.delete(key, at) else {
            return Ok(());
        };
        let prev = self.prev_revision(key, Some(deleted));
        self.state.leases.detach(key);
        // Encode once for both the watch event and the stored tombstone. The event has the key followed by
        // `mod_revision`. The tombstone has only the key, so it reuses the first bytes of the event.
        let kv = KeyValueRef { key, mod_revision: at.main, ..KeyValueRef::default() }.encode();
        let key_at = key_range(key);
        let row = kv.slice(..key_at.end);
        self.push(
            RowKey::tombstone(at),
            row,
            Event { kind: Kind::Delete, key: kv.slice(key_at), kv, create: false, prev },
        )
    }

    /// Adds a change to the current revision. Stores the pending rows if they take too much memory.
    fn push(&mut self, key: RowKey, row: Bytes, event: Event) -> Result<(), Error> {
        debug_assert!(self.batch.rows.last().is_none_or(|(last, _)| last.revision() < key.revision()));
        self.state.adjust_size(row_bytes(Family::Key, key.as_bytes().len(), row.len()));
        let changes = &mut self.changes;
        changes.count += 1;
        changes.checksum = changes.checksum.wrapping_add(checksums::hash_row(&key, &row));
        changes.bytes += event.cost();
        changes.events.push(event);
        self.batch.rows.push((key, row));
        if changes.bytes <= self.options.revision_buffer_bytes {
            return Ok(());
        }
        changes.watched.get_or_insert_default().append(self.hub, &mut changes.events);
        changes.bytes = 0;
        partial::write(&*self.state.backend, self.first_revision, mem::take(&mut self.batch.rows))
    }

    /// Returns the revision of an event's `prev_kv`. As in etcd, this is the key's version before the transaction, even
    /// if the transaction has already written the key.
    fn prev_revision(&self, key: &[u8], replaced: Option<Revision>) -> Option<Revision> {
        let last = self.state.revision;
        if replaced?.main <= last {
            return replaced;
        }
        self.state.index.get(key, last).map(|version| version.modified)
    }

    /// Writes a row of a column family other than [`Family::Key`], or deletes it if `value` is `None`. `old_bytes` is
    /// the length of the row's previous value, if it had one.
    pub(super) fn write_row(&mut self, family: Family, key: Bytes, value: Option<Bytes>, old_bytes: Option<usize>) {
        let old = old_bytes.map_or(0, |old| row_bytes(family, key.len(), old));
        let new = value.as_ref().map_or(0, |value| row_bytes(family, key.len(), value.len()));
        self.state.adjust_size(new - old);
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.batch.others.push((family, key, value));
    }

    pub(super) fn write_meta(&mut self, name: &'static str, value: Option<Bytes>) {
        self.write_row(Family::Meta, Bytes::from_static(name.as_bytes()), value, None);
    }

    /// Writes the membership row, which also depends on the policy.
    pub(super) fn write_membership(&mut self) {
        if let Some((position, data)) = &self.state.membership {
            let row = meta::encode_membership(*position, data, self.state.policy.format());
            self.write_meta(meta::MEMBERSHIP, Some(row));
        }
    }

    /// Returns the stored row of a key's current version.
    pub(super) fn current(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.state.index.get(key, i64::MAX) {
            Some(version) => Ok(self.rows(&[version.modified])?.pop()),
            None => Ok(None),
        }
    }
}

impl ReadSource for Execution<'_> {
    fn revision(&self) -> i64 {
        self.revision()
    }

    fn compacted(&self) -> i64 {
        self.state.compacted
    }

    fn with_index<T>(&self, lookup: impl FnOnce(&Index, Option<i64>) -> T) -> Result<T, Error> {
        Ok(lookup(&self.state.index, None))
    }

    fn select(&self, selection: &mut Selection<'_>) -> Result<i64, Error> {
        // A read at an explicit revision must not see this transaction's own writes, which are already in the index. So
        // always pass the requested revision to the index, even if it is the store's current revision.
        let at = selection.revision();
        let mut counted_bytes = 0;
        while !selection.walk(&self.state.index, at, KEYS_PER_LOCK) {
            self.response_memory.reserve(selection.bytes() - mem::replace(&mut counted_bytes, selection.bytes()))?;
        }
        Ok(selection.count(&self.state.index, at))
    }

    fn reserve(&self, bytes: usize) -> Result<(), Error> {
        self.response_memory.reserve(bytes)
    }

    fn announce_pairs(&self, found: &[SelectedVersion]) -> Result<(), Error> {
        self.reserve(found.iter().map(|found| found.read_bytes + PAIR_OVERHEAD_BYTES).sum())
    }

    fn rows(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        let mut missing = Vec::new();
        let mut found = Vec::with_capacity(revisions.len());
        for &revision in revisions {
            match self.batch.rows.binary_search_by_key(&revision, |(key, _)| key.revision()) {
                Ok(index) => found.push(self.batch.rows[index].1.clone()),
                Err(_) => {
                    missing.push((found.len(), RowKey::put(revision)));
                    found.push(Bytes::new());
                }
            }
        }
        if missing.is_empty() {
            return Ok(found);
        }
        let keys: Vec<RowKey> = missing.iter().map(|(_, key)| *key).collect();
        for ((index, key), row) in missing.into_iter().zip(self.state.backend.rows(&keys)?) {
            found[index] = row.ok_or_else(|| self.options.corruption.missing_row(key))?;
        }
        Ok(found)
    }
}
