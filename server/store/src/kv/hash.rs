//! etcd's Hash and HashKV, which members compare to detect corruption.

use std::ops::ControlFlow;

use quorate_format::{hash_kv::Hasher, revision::RevisionKey};

use super::{
    revision::Revision,
    row::{Pair, RowKey},
    span::Span,
};
use crate::{
    backend::{Family, View},
    error::{Error, Refusal},
    shared::Shared,
    state::State,
};

/// Number of rows that are looked up in the index each time the state is locked.
const CHUNK: usize = 512;
/// Maximum number of attempts to hash the current revision. A compaction may interrupt an attempt, so the last one
/// locks the state for its whole duration.
const ATTEMPTS: usize = 8;
/// Number of compactions whose hashes are kept, as in etcd.
const COMPACTIONS_KEPT: usize = 10;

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
/// If no key exists, etcd includes rows that aren't removed yet. This function never does, because the hash would then
/// depend on the time of the call.
pub(crate) fn hash_kv(shared: &Shared, revision: i64) -> Result<HashKv, Error> {
    let mut attempt = 1;
    loop {
        match try_hash_kv(shared, revision, attempt == ATTEMPTS) {
            Err(Error::Refused(Refusal::Compacted)) if revision <= 0 && attempt < ATTEMPTS => attempt += 1,
            result => return result,
        }
    }
}

/// Calculates the hash once. Fails if a compaction passes `revision` in the meantime. `hold` prevents this: it locks
/// the state, so that writers have to wait.
fn try_hash_kv(shared: &Shared, revision: i64, hold: bool) -> Result<HashKv, Error> {
    let state = shared.read();
    let (now, compacted, generation) = (state.revision, state.compacted, state.generation);
    let of_compaction = if revision > 0 && revision == compacted { state.compacted_before } else { None };
    let revision = if revision > 0 { revision } else { now };
    state.check_readable(revision)?;
    let backend = state.backend.clone();
    let snapshot = backend.snapshot();
    let (mut compacted, mut span) = (compacted, None);
    if let Some(before) = of_compaction {
        span = Span::find(&*snapshot, compacted, before)?;
        // A finished compaction without a stored checksum was run by an older release, so the pre-compaction hash can't
        // be computed.
        if span.is_some() || state.finished < compacted {
            compacted = before;
        }
    }
    let held = hold.then_some(state);
    let is_passed = |state: &State| state.generation != generation || state.compacted > revision;
    let hash = match &held {
        Some(state) => hash_rows(&*snapshot, compacted, revision, span, |each| each(state))?,
        None => hash_rows(&*snapshot, compacted, revision, span, |each| {
            let state = shared.read();
            if is_passed(&state) {
                return Err(Refusal::Compacted.into());
            }
            each(&state)
        })?,
    };
    Ok(HashKv { hash, compact_revision: compacted, hash_revision: revision, revision: now })
}

/// Calculates and keeps the hash of the history up to `target`, before the compaction there removes rows.
///
/// Only the compactor may call this. No other thread removes revisions from the index, so the index has all rows that
/// the compaction at `finished` has kept.
pub(super) fn keep_compaction(shared: &Shared, finished: i64, target: i64, generation: u64) -> Result<(), Error> {
    let (now, backend) = {
        let state = shared.read();
        (state.revision, state.backend.clone())
    };
    let snapshot = backend.snapshot();
    let hash = hash_rows(&*snapshot, finished, target, None, |each| {
        let state = shared.read();
        if state.generation != generation { Err(Refusal::Compacted.into()) } else { each(&state) }
    });
    let hash = match hash {
        Ok(hash) => hash,
        // A snapshot of another member has replaced the rows.
        Err(Error::Refused(_)) => return Ok(()),
        Err(failure) => return Err(failure),
    };
    tracing::info!(hash, revision = target, compact_revision = finished, "storing new hash");
    let state = shared.read();
    if state.generation != generation {
        return Ok(());
    }
    let mut kept = shared.compaction_hashes.lock();
    if kept.len() == COMPACTIONS_KEPT {
        kept.pop_front();
    }
    kept.push_back(HashKv { hash, compact_revision: finished, hash_revision: target, revision: now });
    Ok(())
}

/// Returns the hash of the rows up to `revision`, without those that the compaction at `compacted` removes. `span` is
/// the checksum of rows that a later compaction may have removed. `with_state` calls its argument with the locked
/// state, or returns an error.
fn hash_rows(
    rows: &dyn View,
    compacted: i64,
    revision: i64,
    span: Option<Span>,
    with_state: impl Fn(&mut dyn FnMut(&State) -> Result<(), Error>) -> Result<(), Error>,
) -> Result<u32, Error> {
    let mut hashing = Hashing {
        hasher: Hasher::new(compacted, revision),
        compacted,
        revision,
        asked: Vec::with_capacity(CHUNK),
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

struct Hashing<F> {
    hasher: Hasher,
    compacted: i64,
    revision: i64,
    /// Rows up to the compact revision that must still be looked up in the index.
    asked: Vec<(RevisionKey, Vec<u8>)>,
    with_state: F,
}

impl<F: Fn(&mut dyn FnMut(&State) -> Result<(), Error>) -> Result<(), Error>> Hashing<F> {
    fn scan(&mut self, rows: &dyn View, from: &[u8], to: Option<[u8; 8]>) -> Result<(), Error> {
        let mut failure = None;
        let to = to.as_ref().map(<[u8; 8]>::as_slice);
        rows.scan(Family::Key, from, to, &mut |key, value| match self.row(key, value) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                failure = Some(error);
                ControlFlow::Break(())
            }
        })?;
        failure.map_or(Ok(()), Err)?;
        self.settle()
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let row = RevisionKey::parse(key).map_err(|error| {
            Error::Damaged(format!("the history contains a row whose key is not a revision: {error}"))
        })?;
        if row.revision.main <= self.compacted {
            self.asked.push((row, value.to_vec()));
            return if self.asked.len() == CHUNK { self.settle() } else { Ok(()) };
        }
        if !self.asked.is_empty() {
            self.settle()?;
        }
        self.hasher.row(row, key, value, |_| true);
        Ok(())
    }

    fn settle(&mut self) -> Result<(), Error> {
        let Self { hasher, revision, asked, with_state, .. } = self;
        with_state(&mut |state| {
            for (row, value) in asked.drain(..) {
                let pair = Pair::parse(&value).ok_or_else(|| damaged(row.revision))?;
                let kept = |at| state.index.keeps(pair.key, at, *revision);
                hasher.row(row, RowKey::from(row).as_bytes(), &value, kept);
            }
            Ok(())
        })
    }
}

/// Returns the CRC-32C of all rows except the store's metadata. The removal of compacted rows changes it, so it is only
/// useful for tests and inspection.
pub(crate) fn hash(shared: &Shared) -> Result<u32, Error> {
    let backend = shared.read().backend.clone();
    let snapshot = backend.snapshot();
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
        snapshot.scan(family, &[], None, &mut |key, value| {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
            ControlFlow::Continue(())
        })?;
    }
    Ok(hash)
}

fn damaged(at: Revision) -> Error {
    Error::Damaged(format!("the row at {at} cannot be read"))
}
