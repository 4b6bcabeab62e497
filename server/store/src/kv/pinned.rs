//! Snapshot reads that run concurrently with writes. A long read is pinned to one revision and holds the state lock
//! only briefly.

use std::cell::Cell;

use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use quorate_proto::served::etcdserverpb as pb;

use super::{Selection, Source, index::Version, range_reply, revision::Revision, row::RowKey};
use crate::{
    backend::View,
    error::{Error, Refusal},
    shared::Shared,
    state::State,
};

/// Number of keys that a read visits each time it locks the state. This takes about 0.1 ms.
const WALK: usize = 2048;
/// Maximum number of attempts of a read. A compaction may interrupt an attempt, so the last one locks the state for its
/// whole duration.
const ATTEMPTS: usize = 8;

/// Serves a range request.
pub(crate) fn range(shared: &Shared, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
    answer(shared, shared.read(), request)
}

/// Like [`range`], but returns `None` if a large write keeps the state locked.
pub(crate) fn range_soon(shared: &Shared, request: &pb::RangeRequest) -> Option<Result<pb::RangeResponse, Error>> {
    Some(answer(shared, shared.read_soon()?, request))
}

fn answer(
    shared: &Shared,
    state: RwLockReadGuard<'_, State>,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, Error> {
    if request.range_end.is_empty() || request.count_only {
        return range_reply(&Held(&state), request);
    }
    drop(state);
    read(shared, |source| range_reply(source, request))
}

/// Runs `work` on the current revision. Retries if a compaction passes that revision in the meantime.
pub(crate) fn read<T>(shared: &Shared, work: impl Fn(&Pinned<'_>) -> Result<T, Error>) -> Result<T, Error> {
    let mut attempt = 1;
    loop {
        let state = shared.read();
        let backend = state.backend.clone();
        // Take the snapshot before the state is unlocked. It then has every row to which the index refers at this revision.
        let _held = RowsHeld::new(shared);
        let snapshot = backend.snapshot();
        let (revision, compacted, generation) = (state.revision, state.compacted, state.generation);
        let held = (attempt == ATTEMPTS).then_some(state);
        let pinned = Pinned {
            shared,
            held: held.as_deref(),
            snapshot: &*snapshot,
            revision,
            compacted,
            generation,
            overtaken: Cell::new(false),
        };
        let result = work(&pinned);
        if result.is_ok() || !pinned.overtaken.get() || attempt == ATTEMPTS {
            return result;
        }
        attempt += 1;
    }
}

/// Guard that reports an open backend snapshot to the observer.
struct RowsHeld<'a>(&'a Shared);

impl<'a> RowsHeld<'a> {
    fn new(shared: &'a Shared) -> Self {
        shared.notify(|observer| observer.holds_rows(true));
        Self(shared)
    }
}

impl Drop for RowsHeld<'_> {
    fn drop(&mut self) {
        self.0.notify(|observer| observer.holds_rows(false));
    }
}

/// The store at one revision.
pub(crate) struct Pinned<'a> {
    shared: &'a Shared,
    /// The state, if it stays locked for the whole read.
    held: Option<&'a State>,
    snapshot: &'a dyn View,
    revision: i64,
    compacted: i64,
    generation: u64,
    /// Whether the read must be retried, because a compaction has passed its revision or a snapshot has replaced the store.
    overtaken: Cell<bool>,
}

impl Pinned<'_> {
    /// Calls `look` with the locked state and the revision to read, which is `at` or else the pinned one. `look` gets
    /// `None` if this is the newest revision.
    fn search<T>(&self, at: Option<i64>, look: impl FnOnce(&State, Option<i64>) -> T) -> Result<T, Error> {
        let guard;
        let state = match self.held {
            Some(state) => state,
            None => {
                guard = self.shared.read();
                &*guard
            }
        };
        let revision = at.unwrap_or(self.revision);
        if state.generation != self.generation || state.compacted > revision {
            self.overtaken.set(true);
            return Err(Refusal::Compacted.into());
        }
        let newest = revision == state.revision;
        Ok(look(state, (!newest).then_some(revision)))
    }
}

impl Source for Pinned<'_> {
    fn revision(&self) -> i64 {
        self.revision
    }

    fn compacted(&self) -> i64 {
        self.compacted
    }

    fn version(&self, key: &[u8]) -> Result<Option<Version>, Error> {
        self.search(None, |state, at| state.index.get(key, at.unwrap_or(i64::MAX)))
    }

    fn select(&self, selection: &mut Selection<'_>) -> Result<i64, Error> {
        loop {
            let count = self.search(selection.revision(), |state, at| {
                selection.walk(&state.index, at, WALK).then(|| selection.count(&state.index, at))
            })?;
            if let Some(count) = count {
                return Ok(count);
            }
        }
    }

    fn rows(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        rows(self.snapshot, revisions)
    }
}

/// The locked state, for short reads.
struct Held<'a>(&'a State);

impl Source for Held<'_> {
    fn revision(&self) -> i64 {
        self.0.revision
    }

    fn compacted(&self) -> i64 {
        self.0.compacted
    }

    fn version(&self, key: &[u8]) -> Result<Option<Version>, Error> {
        Ok(self.0.index.get(key, i64::MAX))
    }

    fn select(&self, selection: &mut Selection<'_>) -> Result<i64, Error> {
        let at = selection.revision().filter(|at| *at != self.0.revision);
        selection.walk(&self.0.index, at, usize::MAX);
        Ok(selection.count(&self.0.index, at))
    }

    fn rows(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        rows(&*self.0.backend, revisions)
    }
}

fn rows(view: &(impl View + ?Sized), revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
    let keys: Vec<RowKey> = revisions.iter().map(|revision| RowKey::put(*revision)).collect();
    let rows = view.rows(&keys)?;
    rows.into_iter()
        .zip(&keys)
        .map(|(row, key)| row.ok_or_else(|| Error::Damaged(format!("row {key:?} is in the index but not stored"))))
        .collect()
}
