//! Reads the MVCC history for lagging (unsynced) watchers.

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;

use super::{
    index::KeyRange,
    revision::Revision,
    revision_blocks::Blocks,
    row::{KeyValueRef, RowKey, key_range},
};
use crate::{
    Store,
    backend::{Backend, Family},
    error::Error,
    watch::{self, Event, EventVisitor, Frame, History, KeyFilter, Kind},
};

/// Maximum number of keys scanned by [`History::next_change`]. This takes about 0.1 ms.
const MAX_SCANNED_KEYS: usize = 16 << 10;
/// Size of the events that [`History::visit_revision`] reads at a time.
const READ_BYTES: usize = 64 << 10;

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

    fn visit_revision(
        &self,
        from: Revision,
        range: &watch::Range,
        each: EventVisitor<'_>,
    ) -> Result<Option<i64>, watch::Error> {
        let Revision { main, sub: mut next } = from;
        let state = self.shared.read();
        let (backend, cache) = (state.backend.clone(), state.revision_blocks.clone());
        drop(state);
        let blocks = cache.get(main, || read_blocks(&*backend, main)).map_err(watch::Error::storage)?;
        while let Some(block) = blocks.find(range, next) {
            let [from, to] = [block.start, block.end].map(|sub| RowKey::put(Revision::new(main, sub)));
            let (mut subs, mut events, mut bytes) = (Vec::new(), Vec::new(), 0);
            next = block.end;
            scan(&*backend, from.as_bytes(), to.as_bytes(), |row, pair, encoded| {
                if bytes >= READ_BYTES {
                    next = row.revision().sub;
                    return ControlFlow::Break(());
                }
                if range.contains(pair.key) {
                    bytes += encoded.len();
                    subs.push(row.revision().sub);
                    events.push(event(row, pair, encoded));
                }
                ControlFlow::Continue(())
            })
            .map_err(watch::Error::storage)?;
            for (sub, event) in subs.into_iter().zip(frame(self, main, events).events) {
                if each(event)?.is_break() {
                    return Ok(Some(sub));
                }
            }
        }
        Ok(None)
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
    let [max_scanned, max_kept] =
        [store.shared.options.watch.large_bytes, store.watch().unshared_bytes()].map(|max| max.max(limit_bytes));
    let mut revisions: Vec<(i64, Vec<Event>)> = Vec::new();
    // `scanned` and `kept` are bytes of the last revision.
    let (mut bytes, mut scanned, mut kept, mut is_large) = (0, 0, 0, false);
    scan(&*backend, &RowKey::bound(from.max(0)).min(end), &end, |row, pair, encoded| {
        let event = wanted(pair.key).then(|| event(row, pair, encoded));
        let cost = event.as_ref().map_or(0, Event::cost);
        match revisions.last_mut() {
            Some((revision, events)) if *revision == row.revision().main => events.extend(event),
            // Stop only between two revisions, never within one.
            Some(_) if bytes >= limit_bytes => return ControlFlow::Break(()),
            _ => {
                revisions.push((row.revision().main, Vec::from_iter(event)));
                (scanned, kept) = (0, 0);
            }
        }
        bytes += row.as_bytes().len() + encoded.len();
        scanned += Event::OVERHEAD_BYTES + encoded.len();
        kept += cost;
        is_large = scanned > max_scanned || kept > max_kept;
        if is_large { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let unread = |(revision, _)| Frame { revision, gap: Some(Box::default()), events: Box::default() };
    let large = revisions.pop_if(|_| is_large).map(unread);
    let frames = revisions.into_iter().map(|(revision, events)| frame(store, revision, events));
    Ok(frames.chain(large).map(Arc::new).collect())
}

fn read_blocks(backend: &dyn Backend, revision: i64) -> Result<Blocks, Error> {
    let mut blocks = Blocks::default();
    scan(backend, &RowKey::bound(revision), &RowKey::bound(revision + 1), |row, pair, _| {
        blocks.push(row.revision().sub, pair.key);
        ControlFlow::Continue(())
    })?;
    Ok(blocks)
}

/// Calls `each` with the rows within `from..to`, parsed and encoded.
pub(super) fn scan(
    backend: &dyn Backend,
    from: &[u8],
    to: &[u8],
    mut each: impl FnMut(RowKey, &KeyValueRef<'_>, &[u8]) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut result = Ok(());
    backend.scan(Family::Key, from, Some(to), &mut |key, value| {
        let (Some(row), Some(pair)) = (RowKey::parse(key), KeyValueRef::parse(value)) else {
            result = Err(Error::Corrupt("a row of the history cannot be read".to_owned()));
            return ControlFlow::Break(());
        };
        each(row, &pair, value)
    })?;
    result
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

fn frame(store: &Store, revision: i64, mut events: Vec<Event>) -> Frame {
    // Lock per revision, so that the writer isn't blocked for the whole read.
    let state = store.shared.read();
    for event in events.iter_mut().filter(|event| !event.create) {
        event.prev = state.index.get(&event.key, revision - 1).map(|version| version.modified);
    }
    Frame { revision, gap: None, events: events.into_boxed_slice() }
}
