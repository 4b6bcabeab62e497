//! etcd's Hash and HashKV, which members compare to detect corruption.

use std::ops::ControlFlow;
use std::time::Duration;

use quorate_format::{hash_kv::Hasher, revision::RevisionKey};
use quorate_machine::pacing::Pacer;

use super::{
    index::KeyRange,
    revision::Revision,
    row::{KeyValueRef, RowKey},
    span::SpanChecksum,
};
use crate::{
    backend::{Family, View, try_scan},
    error::{Error, RequestError},
    partial,
    shared::Shared,
    state::State,
};

/// Number of rows that are looked up in the index each time the state is locked.
const CHUNK_ROWS: usize = 512;
/// A chunk also ends with the value that reaches this size.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of attempts to hash the current revision. A compaction may interrupt an attempt, so the last one
/// locks the state for its whole duration.
const MAX_ATTEMPTS: usize = 8;
/// A hash is paced for at most this long. The member that compares the hashes waits twice as long for a peer.
pub(crate) const MAX_PACED_TIME: Duration = Duration::from_secs(300);
/// Number of compactions whose hashes are kept, as in etcd.
const MAX_COMPACTION_HASHES: usize = 10;

/// The result of etcd's HashKV request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    pub hash: u32,
    /// The hash doesn't include the rows that the compaction at this revision removes. -1 before the first compaction.
    pub compact_revision: i64,
    /// The hash includes the history up to this revision.
    pub hash_revision: i64,
    /// The store's revision when the hash was calculated.
    pub revision: i64,
}

/// Calculates the HashKV up to `revision`. 0 means the current revision. [`quorate_format::hash_kv`] defines the rules.
/// They make the hash independent of how many compacted rows are already removed.
///
/// At the revision of the last compaction, this always returns the hash from before that compaction. etcd returns it
/// only until it restarts. If `revision` is 0, the hash includes only rows that the compaction keeps, as in etcd.
///
/// If no key is live, etcd also hashes compacted rows that aren't physically deleted yet. This function never does,
/// because the hash would then depend on the time of the call. Under etcd's rules, it returns what etcd does once
/// those rows are deleted.
///
/// Only the first attempt uses `pacer`, so that a slow hash doesn't end up locking the state.
pub(crate) fn hash_kv(shared: &Shared, revision: i64, mut pacer: Option<Pacer>) -> Result<HashKv, Error> {
    let mut attempt = 1;
    loop {
        match try_hash_kv(shared, revision, attempt == MAX_ATTEMPTS, pacer.take()) {
            Err(Error::Rejected(RequestError::Compacted)) if revision <= 0 && attempt < MAX_ATTEMPTS => attempt += 1,
            result => return result,
        }
    }
}

/// Calculates the hash once. Fails if a compaction passes `revision` in the meantime. `hold_lock` prevents this: it
/// locks the state, so that writers have to wait.
fn try_hash_kv(shared: &Shared, revision: i64, hold_lock: bool, pacer: Option<Pacer>) -> Result<HashKv, Error> {
    let state = shared.read();
    let (now, compacted, generation) = (state.revision, state.compacted, state.generation);
    let prev_compacted = if revision > 0 && revision == compacted { state.compacted_before } else { None };
    let revision = if revision > 0 { revision } else { now };
    state.check_readable(revision)?;
    let backend = state.backend.clone();
    let snapshot = backend.snapshot();
    let (mut compacted, mut span) = (compacted, None);
    let hashes_all = hashes_all_retained(shared, &state, revision);
    if let Some(before) = prev_compacted.filter(|_| !hashes_all) {
        span = SpanChecksum::find(&*snapshot, compacted, before)?;
        // The hash from before the compaction needs the compacted rows, or their stored checksum. Both are missing if
        // an older release finished the compaction. In that case, return the hash from after the compaction.
        if span.is_some() || state.finished < compacted {
            compacted = before;
        }
    }
    let held = hold_lock.then_some(state);
    let kept_at = if hashes_all { compacted } else { revision };
    let is_stale = |state: &State| state.generation != generation || state.compacted > kept_at;
    let hash = match &held {
        Some(state) => hash_rows(&*snapshot, compacted, revision, kept_at, span, pacer, |each| each(state))?,
        None => hash_rows(&*snapshot, compacted, revision, kept_at, span, pacer, |each| {
            let state = shared.read();
            if is_stale(&state) {
                return Err(RequestError::Compacted.into());
            }
            each(&state)
        })?,
    };
    Ok(HashKv { hash, compact_revision: compacted, hash_revision: revision, revision: now })
}

/// Computes and records the HashKV at `target`, before the compaction at `target` deletes any rows.
///
/// Only the compactor may call this. No other thread removes revisions from the index, so it still has all rows that
/// survived the compaction at `finished`.
pub(super) fn store_compaction_hash(shared: &Shared, finished: i64, target: i64, generation: u64) -> Result<(), Error> {
    let (now, backend, kept_at) = {
        let state = shared.read();
        let kept_at = if hashes_all_retained(shared, &state, target) { finished } else { target };
        (state.revision, state.backend.clone(), kept_at)
    };
    let snapshot = backend.snapshot();
    // Not paced: it reads the whole history for each compaction, so later compactions would queue up behind it.
    let hash = hash_rows(&*snapshot, finished, target, kept_at, None, None, |each| {
        let state = shared.read();
        if state.generation != generation { Err(RequestError::Compacted.into()) } else { each(&state) }
    });
    let hash = match hash {
        Ok(hash) => hash,
        // A snapshot of another member has replaced the rows.
        Err(Error::Rejected(_)) => return Ok(()),
        Err(failure) => return Err(failure),
    };
    tracing::info!(hash, revision = target, compact_revision = finished, "storing new hash");
    let state = shared.read();
    if state.generation != generation {
        return Ok(());
    }
    let mut hashes = shared.compaction_hashes.lock();
    if hashes.len() == MAX_COMPACTION_HASHES {
        hashes.pop_front();
    }
    hashes.push_back(HashKv { hash, compact_revision: finished, hash_revision: target, revision: now });
    Ok(())
}

/// Returns whether the hash includes every row that the last compaction has kept. etcd's does if no key is live.
fn hashes_all_retained(shared: &Shared, state: &State, revision: i64) -> bool {
    shared.rules.lock().is_etcd() && state.index.count_at(&KeyRange::all(), revision) == 0
}

/// Returns the hash of the rows up to `revision`. Those up to `compacted` count only if they are live at `kept_at`.
/// `span` is the checksum of rows that a later compaction may have removed. `with_state` calls its argument with the
/// locked state, or returns an error.
fn hash_rows(
    rows: &dyn View,
    compacted: i64,
    revision: i64,
    kept_at: i64,
    span: Option<SpanChecksum>,
    pacer: Option<Pacer>,
    with_state: impl Fn(&mut dyn FnMut(&State) -> Result<(), Error>) -> Result<(), Error>,
) -> Result<u32, Error> {
    let mut hashing = RowHasher {
        hasher: Hasher::new(compacted, revision),
        compacted,
        kept_at,
        pending: Vec::with_capacity(CHUNK_ROWS),
        pending_bytes: 0,
        pacer,
        with_state,
    };
    let end = revision.checked_add(1).map(RowKey::bound);
    match span {
        None => hashing.scan(rows, &[], end)?,
        Some(span) => {
            hashing.scan(rows, &[], Some(RowKey::bound(compacted + 1)))?;
            hashing.hasher.rows_by_checksum(span.crc, usize::try_from(span.bytes).unwrap_or(usize::MAX));
            hashing.scan(rows, &span.next, end)?;
        }
    }
    Ok(hashing.hasher.finish())
}

struct RowHasher<F> {
    hasher: Hasher,
    compacted: i64,
    kept_at: i64,
    /// Buffered rows at or below the compact revision. Whether such a row is hashed depends on a lookup in the key
    /// index, and these lookups are batched.
    pending: Vec<(RevisionKey, Vec<u8>)>,
    pending_bytes: usize,
    pacer: Option<Pacer>,
    with_state: F,
}

impl<F: Fn(&mut dyn FnMut(&State) -> Result<(), Error>) -> Result<(), Error>> RowHasher<F> {
    fn scan(&mut self, rows: &dyn View, from: &[u8], to: Option<[u8; 8]>) -> Result<(), Error> {
        let to = to.as_ref().map(<[u8; 8]>::as_slice);
        try_scan(rows, Family::Key, from, to, |key, value| self.row(key, value))?;
        self.flush_pending()
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        if let Some(pacer) = &mut self.pacer {
            pacer.pace(key.len() + value.len());
        }
        let row = RevisionKey::parse(key).map_err(|error| {
            Error::Corrupt(format!("the history contains a row whose key is not a revision: {error}"))
        })?;
        if row.revision.main <= self.compacted {
            self.pending.push((row, value.to_vec()));
            self.pending_bytes += value.len();
            let is_full = self.pending.len() == CHUNK_ROWS || self.pending_bytes >= CHUNK_BYTES;
            return if is_full { self.flush_pending() } else { Ok(()) };
        }
        if !self.pending.is_empty() {
            self.flush_pending()?;
        }
        self.hasher.row(row, key, value, |_| true);
        Ok(())
    }

    fn flush_pending(&mut self) -> Result<(), Error> {
        self.pending_bytes = 0;
        let Self { hasher, kept_at, pending, with_state, .. } = self;
        with_state(&mut |state| {
            for (row, value) in pending.drain(..) {
                let pair = KeyValueRef::parse(&value).ok_or_else(|| corrupt(row.revision))?;
                let kept = |at| state.index.keeps(pair.key, at, *kept_at);
                hasher.row(row, RowKey::from(row).as_bytes(), &value, kept);
            }
            Ok(())
        })
    }
}

/// Returns the CRC-32C of all rows except the store's metadata. The removal of compacted rows changes it, so it is only
/// useful for tests and inspection.
pub(crate) fn hash(snapshot: &dyn View) -> Result<u32, Error> {
    let mut hash = 0;
    for family in [
        Family::Alarm,
        Family::Auth,
        Family::AuthRoles,
        Family::AuthUsers,
        Family::Key,
        Family::Lease,
        Family::Members,
        Family::MembersRemoved,
    ] {
        hash = crc32c::crc32c_append(hash, family.name().as_bytes());
        let end = if family == Family::Key { partial::start(snapshot)? } else { None };
        snapshot.scan(family, &[], end.as_ref().map(|end| &end[..]), &mut |key, value| {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
            ControlFlow::Continue(())
        })?;
    }
    Ok(hash)
}

fn corrupt(at: Revision) -> Error {
    Error::Corrupt(format!("the row at {at} cannot be read"))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;
    use crate::backend::{Backend, Batch, MemoryBackend};

    #[test]
    fn large_values_are_not_buffered_together() {
        let backend = Arc::new(MemoryBackend::default());
        let pair = KeyValueRef { key: b"key", value: &vec![0; CHUNK_BYTES], ..KeyValueRef::default() }.encode();
        let rows = (2..10).map(|main| (RowKey::put(Revision::new(main, 0)), pair.clone())).collect();
        backend.write(Batch { rows, ..Batch::default() }).unwrap();
        let (state, chunks) = (State::new(backend.clone()), Cell::new(0));
        hash_rows(&*backend, 10, 10, 10, None, None, |chunk| {
            chunks.set(chunks.get() + 1);
            chunk(&state)
        })
        .unwrap();
        assert!(chunks.get() >= 8, "{chunks:?}");
    }
}
