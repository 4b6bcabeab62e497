//! Snapshot reads that run concurrently with writes. A long read is pinned to one revision and holds the state lock
//! only briefly.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::served::etcdserverpb as pb;

use super::memory::ReadMemory;
use super::snapshot::Snapshot;
use super::{ReadSource, Selection, range_response};
use crate::error::{Error, RequestError};
use crate::kv::index::Index;
use crate::kv::revision::Revision;
use crate::shared::Shared;
use crate::state::State;

/// Number of keys that a read visits each time it locks the state. This takes about 0.1 ms.
pub(crate) const KEYS_PER_LOCK: usize = 2048;
/// Maximum number of attempts of a read. A compaction may interrupt an attempt, so the last one locks the state for its
/// whole duration.
const MAX_ATTEMPTS: usize = 8;

/// Serves a range request. Even a single row is read without the state lock, or the writer would wait for the disk.
pub(crate) fn range(shared: &Arc<Shared>, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
    read(shared, |source| range_response(source, request))
}

/// Runs `work` on the current revision. Retries if a compaction passes that revision in the meantime.
pub(crate) fn read<T>(shared: &Arc<Shared>, work: impl Fn(&PinnedRead<'_>) -> Result<T, Error>) -> Result<T, Error> {
    let mut attempt = 1;
    loop {
        let state = shared.read();
        let snapshot = Arc::new(Snapshot::new(shared, &state));
        let (revision, compacted, generation) = (state.revision, state.compacted, state.generation);
        let held = (attempt == MAX_ATTEMPTS).then_some(state);
        let pinned = PinnedRead {
            shared,
            held: held.as_deref(),
            snapshot: &snapshot,
            revision,
            compacted,
            generation,
            is_stale: Cell::new(false),
            memory: ReadMemory::new(&shared.options),
        };
        let result = work(&pinned);
        if result.is_ok() || !pinned.is_stale.get() || attempt == MAX_ATTEMPTS {
            return result;
        }
        attempt += 1;
    }
}

/// The store at one revision.
pub(crate) struct PinnedRead<'a> {
    shared: &'a Shared,
    /// The state, if it stays locked for the whole read.
    held: Option<&'a State>,
    pub(super) snapshot: &'a Arc<Snapshot>,
    revision: i64,
    compacted: i64,
    generation: u64,
    /// Whether the read must be retried, because a compaction has passed its revision or a snapshot has replaced the
    /// store.
    is_stale: Cell<bool>,
    memory: ReadMemory,
}

impl PinnedRead<'_> {
    /// Runs the index lookup `lookup` under the store's read lock. It reads at revision `at`, or by default at the
    /// revision at which this read started. `lookup` receives that revision, or `None` if it is still the store's
    /// newest.
    fn search<T>(&self, at: Option<i64>, lookup: impl FnOnce(&State, Option<i64>) -> T) -> Result<T, Error> {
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
            self.is_stale.set(true);
            return Err(RequestError::Compacted.into());
        }
        debug_assert!(self.revision <= state.revision, "only a snapshot can lower the revision");
        Ok(lookup(state, state.unless_newest(revision)))
    }
}

impl ReadSource for PinnedRead<'_> {
    fn revision(&self) -> i64 {
        self.revision
    }

    fn compacted(&self) -> i64 {
        self.compacted
    }

    fn with_index<T>(&self, lookup: impl FnOnce(&Index, Option<i64>) -> T) -> Result<T, Error> {
        self.search(None, |state, at| lookup(&state.index, at))
    }

    fn select(&self, selection: &mut Selection<'_>) -> Result<i64, Error> {
        loop {
            let before = selection.bytes();
            let count = self.search(selection.revision(), |state, at| {
                selection.walk(&state.index, at, KEYS_PER_LOCK).then(|| selection.count(&state.index, at))
            })?;
            // The response's entries will take as much again.
            self.memory.take(selection.bytes() - before, selection.bytes())?;
            if let Some(count) = count {
                return Ok(count);
            }
        }
    }

    fn rows(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        self.snapshot.rows(revisions, &|bytes| self.memory.take(bytes, 0))
    }

    fn reserve(&self, bytes: usize) -> Result<(), Error> {
        self.memory.reserve(bytes)
    }
}
