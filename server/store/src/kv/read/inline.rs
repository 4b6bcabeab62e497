//! Short reads on a thread of the async runtime. They give up instead of waiting for the disk or the writer.

use bytes::Bytes;
use quorate_proto::served::etcdserverpb as pb;

use super::{ReadSource, Selection, range_response};
use crate::error::{Error, RequestError};
use crate::kv::index::{Index, KeyRange};
use crate::kv::revision::Revision;
use crate::kv::row::RowKey;
use crate::shared::Shared;
use crate::state::State;

/// Limits of a read, which keep it below about a millisecond.
pub(crate) const MAX_INLINE_KEYS: usize = 1024;
const MAX_INLINE_BYTES: usize = 1 << 20;

const TOO_SLOW: RequestError = RequestError::NotSupported("a slow read on a runtime thread");

/// Returns `None` for an error too. The blocking read that follows reports it.
pub(crate) fn try_range(shared: &Shared, request: &pb::RangeRequest) -> Option<pb::RangeResponse> {
    let state = shared.try_read()?;
    // Finding keys at an old revision takes time in proportion to those that have changed since then.
    if (1..state.revision).contains(&request.revision) {
        let range = KeyRange::new(&request.key, &request.range_end);
        state.index.visits_at_most(&range, request.revision + 1, MAX_INLINE_KEYS).then_some(())?;
    }
    range_response(&InlineRead(&state), request).ok()
}

/// Keeps the state locked, because a RocksDB snapshot would need the DB mutex.
struct InlineRead<'a>(&'a State);

impl ReadSource for InlineRead<'_> {
    fn revision(&self) -> i64 {
        self.0.revision
    }

    fn compacted(&self) -> i64 {
        self.0.compacted
    }

    fn with_index<T>(&self, lookup: impl FnOnce(&Index, Option<i64>) -> T) -> Result<T, Error> {
        Ok(lookup(&self.0.index, None))
    }

    fn select(&self, selection: &mut Selection<'_>) -> Result<i64, Error> {
        let at = selection.revision().filter(|at| *at != self.0.revision);
        if !selection.walk(&self.0.index, at, MAX_INLINE_KEYS) || selection.size().pair_bytes > MAX_INLINE_BYTES {
            return Err(TOO_SLOW.into());
        }
        Ok(selection.count(&self.0.index, at))
    }

    fn rows(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        let keys: Vec<RowKey> = revisions.iter().map(|revision| RowKey::put(*revision)).collect();
        Ok(self.0.backend.cached_rows(&keys).ok_or(TOO_SLOW)?)
    }
}
