//! Reads the MVCC history for lagging (unsynced) watchers.
//!
//! Rows are stored by revision. A scan is best if the watcher wants most of them, and the index if few keys of its
//! range have changed. Neither is known in advance. So a read tries both in turn, with a growing allowance, and costs
//! at most a few times what the better one does.

mod by_key;

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{
    index::KeyRange,
    revision::Revision,
    row::{KeyValueRef, RowKey, key_range},
};
use crate::{
    Store,
    backend::{Backend, Family},
    error::Error,
    watch::{self, Event, Events, History, Kind, Limit, Query},
};

/// Maximum number of keys scanned by [`History::next_change`]. A stream may create hundreds of watchers in one step.
const MAX_SCANNED_KEYS: usize = 1024;
/// The first allowance of a read, in keys of the index, and its growth.
const FIRST_ALLOWANCE: usize = 2048;
const ALLOWANCE_GROWTH: usize = 4;
/// A row that a scan skips takes as long as this many keys of the index, and one more for this many bytes.
const KEYS_PER_ROW: usize = 10;
const BYTES_PER_KEY: usize = 100;
/// Number of previous versions that are looked up while the writer is locked out.
const LOOKUPS_PER_LOCK: usize = 256;

impl History for Store {
    fn events(&self, query: &Query, from: Revision, to: i64, limit: Limit) -> Result<Events, watch::Error> {
        let state = self.shared.read();
        // Later rows may be a part of a revision.
        let (backend, to) = (state.backend.clone(), to.min(state.revision));
        drop(state);
        Read { store: self, backend: &*backend, query, to, limit }.run(from).map_err(watch::Error::storage)
    }

    fn kv_at(&self, revision: Revision) -> Result<Option<Bytes>, watch::Error> {
        let backend = self.shared.read().backend.clone();
        backend.get(Family::Key, RowKey::put(revision).as_bytes()).map_err(watch::Error::storage)
    }

    fn cached_kv_at(&self, revision: Revision) -> Option<Bytes> {
        self.shared.try_read()?.backend.cached_rows(&[RowKey::put(revision)])?.pop()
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

/// A read of one watcher's events up to the main revision `to`.
struct Read<'a> {
    store: &'a Store,
    backend: &'a dyn Backend,
    query: &'a Query,
    to: i64,
    limit: Limit,
}

impl Read<'_> {
    fn run(&self, mut from: Revision) -> Result<Events, Error> {
        let (mut events, mut allowance) = (Events::default(), FIRST_ALLOWANCE);
        while from.main <= self.to && !self.by_key(from, allowance, &mut events)? {
            let known = events.list.len();
            let rest = self.by_scan(from, allowance, &mut events)?;
            self.find_previous(&mut events.list[known..]);
            let Some(rest) = rest else { break };
            (from, allowance) = (rest, allowance.saturating_mul(ALLOWANCE_GROWTH));
        }
        Ok(events)
    }

    /// Adds events until the read is complete. If it skips more rows than the allowance covers, returns the next one.
    fn by_scan(&self, from: Revision, mut allowance: usize, events: &mut Events) -> Result<Option<Revision>, Error> {
        let (start, end, mut rest) = (RowKey::put(from), RowKey::bound(self.to + 1), None);
        let expected_bytes = self.limit.between_revisions_bytes;
        scan(self.backend, start.as_bytes(), &end, expected_bytes, |row, pair, encoded| {
            let at = row.revision();
            let is_selected = self.query.selects(kind(row), pair.key);
            if (is_selected || events.last_revision() != Some(at.main)) && events.ends_before(at, self.limit) {
                return ControlFlow::Break(());
            }
            if is_selected {
                events.push(at, event(row, pair, || Bytes::copy_from_slice(encoded)));
            } else if let Some(left) = allowance.checked_sub(KEYS_PER_ROW + encoded.len() / BYTES_PER_KEY) {
                allowance = left;
            } else {
                rest = Some(at);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok(rest)
    }

    fn find_previous(&self, events: &mut [(Revision, Event)]) {
        for chunk in events.chunks_mut(LOOKUPS_PER_LOCK).filter(|_| self.query.prev_kv) {
            let state = self.store.shared.read();
            for (at, event) in chunk.iter_mut().filter(|(_, event)| !event.create) {
                event.prev = state.index.get(&event.key, at.main - 1).map(|version| version.modified);
            }
        }
    }
}

/// Calls `each` with the rows within `from..to`, parsed and encoded. The caller expects to take `expected_bytes`.
pub(super) fn scan(
    backend: &dyn Backend,
    from: &[u8],
    to: &[u8],
    expected_bytes: usize,
    mut each: impl FnMut(RowKey, &KeyValueRef<'_>, &[u8]) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut result = Ok(());
    backend.scan_part(Family::Key, from, Some(to), expected_bytes, &mut |key, value| {
        let (Some(row), Some(pair)) = (RowKey::parse(key), KeyValueRef::parse(value)) else {
            result = Err(unreadable_row());
            return ControlFlow::Break(());
        };
        each(row, &pair, value)
    })?;
    result
}

fn unreadable_row() -> Error {
    Error::Corrupt("a row of the history cannot be read".to_owned())
}

fn kind(row: RowKey) -> Kind {
    if row.is_tombstone() { Kind::Delete } else { Kind::Put }
}

/// Returns the event of a row, still without its previous version.
fn event(row: RowKey, pair: &KeyValueRef<'_>, encoded: impl FnOnce() -> Bytes) -> Event {
    let (kv, key) = if row.is_tombstone() {
        let kv = KeyValueRef { key: pair.key, mod_revision: row.revision().main, ..KeyValueRef::default() }.encode();
        (kv.clone(), kv.slice(key_range(pair.key)))
    } else {
        (encoded(), Bytes::copy_from_slice(pair.key))
    };
    Event { kind: kind(row), key, kv, create: !row.is_tombstone() && pair.version == 1, prev: None }
}
