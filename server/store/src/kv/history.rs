//! Reads the MVCC history for lagging (unsynced) watchers.

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;

use super::{
    index::KeyRange,
    revision::Revision,
    row::{KeyValueRef, RowKey, key_range},
};
use crate::{
    Store,
    backend::Family,
    error::Error,
    watch::{self, Event, Frame, History, KeyFilter, Kind},
};

/// Maximum number of keys scanned by [`History::next_change`]. This takes about 0.1 ms.
const MAX_SCANNED_KEYS: usize = 16 << 10;

impl History for Store {
    fn events(
        &self,
        from: i64,
        to: i64,
        limit_bytes: usize,
        wanted: KeyFilter<'_>,
    ) -> Result<Vec<Arc<Frame>>, watch::Error> {
        events(self, from, to, limit_bytes, wanted).map_err(watch::Error::storage)
    }

    fn kv_at(&self, revision: Revision) -> Result<Option<Bytes>, watch::Error> {
        let backend = self.shared.read().backend.clone();
        backend.get(Family::Key, RowKey::put(revision).as_bytes()).map_err(watch::Error::storage)
    }

    fn next_change(&self, range: &watch::Range, from: i64) -> i64 {
        let Some(state) = self.shared.try_read() else { return from };
        // The key index no longer knows about deletions at or below the compact revision, so assume that `from` has a
        // change.
        if from <= state.compacted {
            return from;
        }
        let (key, range_end) = range.as_request();
        let range = KeyRange::new(key, range_end);
        let next = state.index.next_change(&range, from, MAX_SCANNED_KEYS);
        next.map_or(from, |next| next.min(state.revision + 1))
    }

    fn revision(&self) -> i64 {
        self.shared.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.shared.compacted()
    }
}

fn events(
    store: &Store,
    from: i64,
    to: i64,
    limit_bytes: usize,
    wanted: KeyFilter<'_>,
) -> Result<Vec<Arc<Frame>>, Error> {
    let state = store.shared.read();
    // Later rows may be a part of a revision.
    let (backend, end) = (state.backend.clone(), RowKey::bound(to.min(state.revision).saturating_add(1)));
    drop(state);
    let mut revisions: Vec<(i64, Vec<Event>)> = Vec::new();
    let (mut bytes, mut is_corrupt) = (0, false);
    backend.scan(Family::Key, &RowKey::bound(from.max(0)).min(end), Some(&end), &mut |key, value| {
        let (Some(row), Some(pair)) = (RowKey::parse(key), KeyValueRef::parse(value)) else {
            is_corrupt = true;
            return ControlFlow::Break(());
        };
        let event = wanted(pair.key).then(|| event(row, &pair, value));
        match revisions.last_mut() {
            Some((revision, events)) if *revision == row.revision().main => events.extend(event),
            // Stop only between two revisions, never within one.
            Some(_) if bytes >= limit_bytes => return ControlFlow::Break(()),
            _ => revisions.push((row.revision().main, Vec::from_iter(event))),
        }
        bytes += key.len() + value.len();
        ControlFlow::Continue(())
    })?;
    if is_corrupt {
        return Err(Error::Corrupt("a row of the history cannot be read".to_owned()));
    }
    Ok(revisions.into_iter().map(|(revision, events)| frame(store, revision, events)).collect())
}

/// Returns the event of a row, still without its previous version.
fn event(row: RowKey, pair: &KeyValueRef<'_>, encoded: &[u8]) -> Event {
    if row.is_tombstone() {
        let kv = KeyValueRef { key: pair.key, mod_revision: row.revision().main, ..KeyValueRef::default() }.encode();
        Event { kind: Kind::Delete, key: kv.slice(key_range(pair.key)), kv, create: false, prev: None }
    } else {
        let (key, kv) = (Bytes::copy_from_slice(pair.key), Bytes::copy_from_slice(encoded));
        Event { kind: Kind::Put, key, kv, create: pair.version == 1, prev: None }
    }
}

fn frame(store: &Store, revision: i64, mut events: Vec<Event>) -> Arc<Frame> {
    // Lock per revision, so that the writer isn't blocked for the whole read.
    let state = store.shared.read();
    for event in events.iter_mut().filter(|event| !event.create) {
        event.prev = state.index.get(&event.key, revision - 1).map(|version| version.modified);
    }
    Arc::new(Frame { revision, filtered_at: None, events: events.into_boxed_slice() })
}
