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
    watch::{self, Event, Frame, History, Kind},
};

/// Maximum number of keys scanned by [`History::next_change`]. This takes about 0.1 ms.
const MAX_SCANNED_KEYS: usize = 16 << 10;

impl History for Store {
    fn events(&self, from: i64, to: i64, limit_bytes: usize) -> Result<Vec<Arc<Frame>>, watch::Error> {
        events(self, from, to, limit_bytes).map_err(watch::Error::storage)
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

fn events(store: &Store, from: i64, to: i64, limit_bytes: usize) -> Result<Vec<Arc<Frame>>, Error> {
    let backend = store.shared.read().backend.clone();
    let mut rows: Vec<(RowKey, Bytes)> = Vec::new();
    let mut bytes = 0;
    let mut corrupt = None;
    let upper = to.checked_add(1).map(RowKey::bound);
    backend.scan(
        Family::Key,
        &RowKey::bound(from.max(0)),
        upper.as_ref().map(<[u8; 8]>::as_slice),
        &mut |key, value| {
            let Some(key) = RowKey::parse(key) else {
                corrupt = Some(Error::Corrupt("the history contains a row whose key is not a revision".to_owned()));
                return ControlFlow::Break(());
            };
            // Stop only between two revisions, never within one.
            let new = rows.last().is_some_and(|(last, _)| last.revision().main != key.revision().main);
            if new && bytes >= limit_bytes {
                return ControlFlow::Break(());
            }
            bytes += key.as_bytes().len() + value.len();
            rows.push((key, Bytes::copy_from_slice(value)));
            ControlFlow::Continue(())
        },
    )?;
    if let Some(corrupt) = corrupt {
        return Err(corrupt);
    }
    frames(store, &rows)
}

fn frames(store: &Store, rows: &[(RowKey, Bytes)]) -> Result<Vec<Arc<Frame>>, Error> {
    let mut frames = Vec::new();
    for rows in rows.chunk_by(|a, b| a.0.revision().main == b.0.revision().main) {
        let mut events = Vec::with_capacity(rows.len());
        let mut revision = 0;
        // Lock per revision, so that the writer isn't blocked for the whole read.
        let state = store.shared.read();
        for (row, kv) in rows {
            revision = row.revision().main;
            let pair = KeyValueRef::parse(kv).ok_or_else(|| Error::Corrupt(format!("row {row:?} cannot be read")))?;
            let prev = || state.index.get(pair.key, revision - 1).map(|version| version.modified);
            events.push(if row.is_tombstone() {
                let kv = KeyValueRef { key: pair.key, mod_revision: revision, ..KeyValueRef::default() }.encode();
                Event { kind: Kind::Delete, key: kv.slice(key_range(pair.key)), kv, create: false, prev: prev() }
            } else {
                let create = pair.version == 1;
                let prev = if create { None } else { prev() };
                Event { kind: Kind::Put, key: kv.slice_ref(pair.key), kv: kv.clone(), create, prev }
            });
        }
        drop(state);
        frames.push(Arc::new(Frame { revision, events: events.into_boxed_slice() }));
    }
    Ok(frames)
}
