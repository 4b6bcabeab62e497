//! Finds a watcher's rows through the index, and reads only those.

use std::ops::ControlFlow;

use super::{Read, event, kind, unreadable_row};
use crate::error::Error;
use crate::kv::index::{KeyRange, KeyRows, Row};
use crate::kv::revision::Revision;
use crate::kv::row::{KeyValueRef, RowKey};
use crate::watch::{Event, Events, Kind};

/// The writer is locked out for this many keys and rows, which take about 0.1 ms.
const VISITS_PER_LOCK: usize = 4096;
/// The changes are sorted once they have doubled, and grown by this number.
const MIN_UNSORTED: usize = 256;

struct Change {
    at: Revision,
    kind: Kind,
    prev: Option<Revision>,
    /// An estimate of [`Event::cost`].
    bytes: usize,
}

/// The earliest changes among the keys that were visited.
#[derive(Default)]
struct Changes {
    list: Vec<Change>,
    sorted: usize,
    /// The earliest change that didn't fit the limit.
    rest: Option<Revision>,
}

impl Read<'_> {
    /// Completes the read. Returns false instead if it would visit more than `max_keys`, or the index lacks rows.
    pub(super) fn by_key(&self, from: Revision, max_keys: usize, events: &mut Events) -> Result<bool, Error> {
        let Some(Changes { list, rest, .. }) = self.find_changes(from, max_keys, events) else { return Ok(false) };
        let key =
            |change: &Change| if change.kind == Kind::Delete { RowKey::tombstone } else { RowKey::put }(change.at);
        let keys: Vec<RowKey> = list.iter().map(key).collect();
        for ((change, key), row) in list.iter().zip(&keys).zip(self.backend.rows(&keys)?) {
            match row {
                Some(row) => {
                    let pair = KeyValueRef::parse(&row).ok_or_else(unreadable_row)?;
                    debug_assert!(self.query.selects(kind(*key), pair.key));
                    events.push(change.at, Event { prev: change.prev, ..event(*key, &pair, || row.clone()) });
                }
                None if change.at.main <= self.store.shared.compacted() => {}
                None => return Err(self.store.corruption().missing_row(*key)),
            }
        }
        events.rest = rest;
        Ok(true)
    }

    fn find_changes(&self, from: Revision, max_keys: usize, earlier: &Events) -> Option<Changes> {
        let (key, range_end) = self.query.range.as_request();
        let (mut remaining, mut changes) = (Some(KeyRange::new(key, range_end)), Changes::default());
        self.store.shared.read().index.visits_at_most(remaining.as_ref()?, from.main, max_keys).then_some(())?;
        while let Some(range) = remaining.take() {
            // A compaction removes the tombstones of its own revision from the index, but watchers still get them.
            let state = Some(self.store.shared.read()).filter(|state| state.compacted < from.main)?;
            let mut visits = 0;
            state.index.visit_changed_rows(&range, from.main, |rows| {
                visits += 1 + self.add_changes(rows, from, earlier, &mut changes);
                if visits < VISITS_PER_LOCK {
                    return ControlFlow::Continue(());
                }
                remaining = Some(range.after(rows.key));
                ControlFlow::Break(())
            });
        }
        self.keep_earliest(earlier, &mut changes);
        Some(changes)
    }

    /// Adds the changes of one key, and returns the number of rows that it has looked at.
    fn add_changes(&self, rows: KeyRows<'_>, from: Revision, earlier: &Events, changes: &mut Changes) -> usize {
        let mut visits = 0;
        for (row, prev) in rows.since(from.main) {
            let at = row.at();
            if at.main > self.to || changes.rest.is_some_and(|rest| at >= rest) {
                break;
            }
            visits += 1;
            let kind = if matches!(row, Row::Tombstone(_)) { Kind::Delete } else { Kind::Put };
            if at < from || self.query.filters.excludes(kind) {
                continue;
            }
            let is_creation = row.live().is_some_and(|version| version.version == 1);
            let bytes = Event::OVERHEAD_BYTES + 2 * rows.key.len() + row.live().map_or(0, |put| put.value_bytes);
            changes.list.push(Change { at, kind, prev: prev.filter(|_| self.query.prev_kv && !is_creation), bytes });
            if changes.list.len() >= 2 * changes.sorted + MIN_UNSORTED {
                self.keep_earliest(earlier, changes);
            }
        }
        visits
    }

    /// Sorts the changes, and drops those that exceed the limit. Changes of further keys can only push more out.
    fn keep_earliest(&self, earlier: &Events, changes: &mut Changes) {
        // This sort is stable, and so merges the keys' runs.
        changes.list.sort_by_key(|change| change.at);
        let (mut bytes, mut last) = (earlier.bytes, earlier.last_revision());
        let exceeds = |change: &Change| {
            let is_reached = self.limit.is_reached(bytes, last, change.at.main);
            (bytes, last) = (bytes + change.bytes, Some(change.at.main));
            is_reached
        };
        if let Some(count) = changes.list.iter().position(exceeds) {
            changes.rest = Some(changes.list[count].at);
            changes.list.truncate(count);
        }
        changes.sorted = changes.list.len();
    }
}
