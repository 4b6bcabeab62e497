//! The view that ranges and transactions read from: the writer's pending batch, the locked state, or a snapshot at a
//! fixed revision.

use bytes::Bytes;

use super::{SelectedVersion, Selection};
use crate::error::{Error, RequestError};
use crate::kv::{index::Index, revision::Revision};

pub(crate) trait ReadSource {
    /// Returns the revision for the headers of responses.
    fn revision(&self) -> i64;

    /// Returns the compact revision. Reads below it are rejected.
    fn compacted(&self) -> i64;

    /// Runs a short `lookup` with the index and the revision to read at. `None` means the newest one.
    fn with_index<T>(&self, lookup: impl FnOnce(&Index, Option<i64>) -> T) -> Result<T, Error>;

    /// Looks up a range's keys in the index, and collects them in `selection`. Returns the number of keys in the range.
    fn select(&self, selection: &mut Selection<'_>) -> Result<i64, Error>;

    /// Returns the rows that were written at `revisions`. These must come from the index, so that the rows exist.
    fn rows(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error>;

    /// Announces the pairs of a response, for a source whose [`Self::rows`] checks no memory.
    fn announce_pairs(&self, _found: &[SelectedVersion]) -> Result<(), Error> {
        Ok(())
    }

    /// Announces another allocation for a response. Compares must not call this, because their result affects rows.
    fn reserve(&self, _bytes: usize) -> Result<(), Error> {
        Ok(())
    }
}

/// Returns an error if a range in a transaction can't read at `revision`. 0 means the current revision.
pub(crate) fn check_revision(source: &impl ReadSource, revision: i64) -> Result<(), RequestError> {
    match revision {
        0 => Ok(()),
        _ if revision > source.revision() => Err(RequestError::FutureRevision),
        // As in etcd, a negative revision doesn't mean the current one here, unlike in a range request outside of a
        // transaction.
        _ if revision < source.compacted() => Err(RequestError::Compacted),
        _ => Ok(()),
    }
}
