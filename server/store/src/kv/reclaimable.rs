//! How much space a compaction at each revision would free. The index has all sizes, so this reads no rows.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Instant;

use quorate_format::protobuf::varint_len;

use super::index::{KeyRange, KeyRows, Row};
use super::row::{RowKey, bytes_length, number_length};
use crate::Store;
use crate::backend::Family;
use crate::size::row_bytes;

/// Number of rows after which the walk unlocks the state.
const ROWS_PER_LOCK: usize = 1024;
/// Revisions are grouped by this many leading bits of their age. That bounds the groups to some thousands, and keeps
/// recent revisions apart.
const AGE_BITS: u32 = 8;

/// Divides the size in use into live data and history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reclaimable {
    /// What remains after a compaction at the current revision. The index lacks lease IDs, so those of old versions
    /// count as live.
    pub live_bytes: u64,
    /// Ascending revisions, each with the bytes that a compaction at it frees at least.
    pub freed: Vec<(i64, u64)>,
}

impl Reclaimable {
    pub fn history_bytes(&self) -> u64 {
        self.freed_at(i64::MAX)
    }

    /// Returns the bytes that a compaction at `revision` frees at least.
    pub fn freed_at(&self, revision: i64) -> u64 {
        let earlier = &self.freed[..self.freed.partition_point(|(at, _)| *at <= revision)];
        earlier.last().map_or(0, |(_, bytes)| *bytes)
    }

    /// Returns the first revision at which a compaction is sure to free `bytes`.
    pub fn revision_that_frees(&self, bytes: u64) -> Option<i64> {
        self.freed.iter().find(|(_, freed)| *freed >= bytes).map(|(revision, _)| *revision)
    }
}

impl Store {
    /// Returns the oldest revision that a watcher on this member needs, unless that watcher is stalled.
    pub fn oldest_watched(&self) -> Option<i64> {
        self.hub.oldest_needed(self.compact_revision(), Instant::now())
    }

    /// Measures the history up to the current revision. Visits the whole index, so call it on a blocking thread.
    ///
    /// Returns `None` if compacted rows still await their removal, or if a compaction or a snapshot intervenes.
    pub fn reclaimable(&self) -> Option<Reclaimable> {
        let (revision, in_use, unchanged) = {
            let state = self.shared.read();
            if state.finished < state.compacted {
                return None;
            }
            (state.revision, state.size().in_use, (state.generation, state.compacted))
        };
        let (mut groups, mut rest) = (BTreeMap::new(), Some(KeyRange::all()));
        while let Some(range) = rest.take() {
            let (state, mut visited) = (self.shared.read(), 0);
            if (state.generation, state.compacted) != unchanged {
                return None;
            }
            state.index.visit_rows(&range, |rows| {
                add_history(&rows, state.compacted, revision, &mut groups);
                visited += rows.count();
                if visited < ROWS_PER_LOCK {
                    return ControlFlow::Continue(());
                }
                rest = Some(range.after(rows.key));
                ControlFlow::Break(())
            });
        }
        let mut history_bytes = 0;
        let sum = |(revision, bytes)| {
            history_bytes += bytes;
            (revision, history_bytes)
        };
        let freed = groups.into_iter().map(sum).collect();
        Some(Reclaimable { live_bytes: in_use.unsigned_abs().saturating_sub(history_bytes), freed })
    }
}

/// Adds each row of a key to the group of the first revision whose compaction removes it.
fn add_history(rows: &KeyRows<'_>, compacted: i64, newest: i64, groups: &mut BTreeMap<i64, u64>) {
    let mut replaced_at = None;
    for row in rows.newest_first(newest) {
        let removed_at = match row {
            Row::Put(_) => replaced_at,
            // A tombstone outlasts the compaction at its own revision.
            Row::Tombstone(at) => (at.main < newest).then(|| at.main + 1),
        };
        // Imported data may have rows that a finished compaction has missed. No later one is sure to remove them.
        if let Some(revision) = removed_at.filter(|revision| *revision > compacted) {
            *groups.entry(round_up(revision, newest)).or_default() += stored_bytes(rows.key, row);
        }
        replaced_at = Some(row.at().main);
    }
}

fn round_up(revision: i64, newest: i64) -> i64 {
    let age = newest - revision;
    let dropped_bits = (i64::BITS - age.leading_zeros()).saturating_sub(AGE_BITS);
    newest - (age >> dropped_bits << dropped_bits)
}

/// Returns what a row adds to the size, without its lease ID.
fn stored_bytes(key: &[u8], row: Row) -> u64 {
    let (row_key, field_bytes) = match row {
        Row::Put(put) => {
            let numbers: usize = [put.created, put.modified.main, put.version].map(number_length).iter().sum();
            let value_header = if put.value_bytes == 0 { 0 } else { 1 + varint_len(put.value_bytes as u64) };
            (RowKey::put(put.modified), numbers + value_header + put.value_bytes)
        }
        Row::Tombstone(at) => (RowKey::tombstone(at), 0),
    };
    row_bytes(Family::Key, row_key.as_bytes().len(), bytes_length(key) + field_bytes).unsigned_abs()
}
