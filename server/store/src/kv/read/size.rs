//! Estimates the memory of a read from the index, before any of it is allocated.

use std::iter::Sum;

use quorate_proto::served::etcdserverpb::{self as pb, range_request::SortTarget, request_op::Request as Op};

use super::pinned::{self, KEYS_PER_LOCK};
use super::selection::{SelectedVersion, Selection, Totals};
use crate::Store;
use crate::kv::txn_path;

/// Memory of a buffered pair besides its key and value: its other fields, its row key and its list entries.
pub(crate) const PAIR_OVERHEAD_BYTES: usize = 128;
const FEW_KEYS: usize = 64;

#[derive(Debug, Clone, Copy, Default)]
pub struct ReadSize {
    /// Number of pairs that are read.
    pub pairs: usize,
    /// Size of their keys and values.
    pub pair_bytes: usize,
    pub max_pair_bytes: usize,
    /// Peak memory of [`Store::range`].
    pub buffered_bytes: usize,
    /// Peak memory of [`Store::stream_range`], without its current page.
    pub streamed_bytes: usize,
}

impl Store {
    /// Estimates the size of a range. Writes continue meanwhile.
    pub fn read_size(&self, request: &pb::RangeRequest) -> ReadSize {
        let mut selection = Selection::for_totals(request);
        loop {
            let state = self.shared.read();
            let at = state.unless_newest(selection.revision().unwrap_or(state.revision));
            if at.is_some_and(|at| at < state.compacted) {
                return ReadSize::default();
            }
            if selection.walk(&state.index, at, KEYS_PER_LOCK) {
                return selection.size();
            }
        }
    }

    /// Like [`Store::read_size`], but only for a few current keys, and unless the store is locked.
    pub fn try_read_size(&self, request: &pb::RangeRequest) -> Option<ReadSize> {
        let mut selection = Selection::for_totals(request);
        (request.revision <= 0 && selection.walk(&self.shared.try_read()?.index, None, FEW_KEYS))
            .then(|| selection.size())
    }

    /// Estimates the ranges of the branch that a read-only transaction would take now.
    pub fn txn_size(&self, request: &pb::TxnRequest) -> ReadSize {
        // The transaction itself reports the error.
        let Ok(path) = pinned::read(&self.shared, |source| txn_path(source, request)) else {
            return ReadSize::default();
        };
        let size = |op: &pb::RequestOp| match &op.request {
            Some(Op::RequestRange(range)) => self.read_size(range),
            _ => ReadSize::default(),
        };
        path.iter().next_ops(request).1.iter().map(size).sum()
    }
}

impl ReadSize {
    pub(super) fn new(request: &pb::RangeRequest, Totals { keys, bytes, max_pair_bytes }: Totals) -> Self {
        let by_value = request.sort_target() == SortTarget::Value;
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0 && !by_value);
        let pairs = limit.map_or(keys, |limit| keys.min(limit));
        let pair_bytes = bytes.min(pairs.saturating_mul(max_pair_bytes));
        let selection_bytes =
            keys * size_of::<SelectedVersion>() + if request.keys_only && !by_value { bytes } else { 0 };
        let buffered_bytes = selection_bytes + pairs * PAIR_OVERHEAD_BYTES + pair_bytes;
        let streamed_bytes = if request.keys_only || by_value { buffered_bytes } else { selection_bytes };
        Self { pairs, pair_bytes, max_pair_bytes, buffered_bytes, streamed_bytes }
    }
}

impl Sum for ReadSize {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::default(), |sum, size| Self {
            pairs: sum.pairs + size.pairs,
            pair_bytes: sum.pair_bytes + size.pair_bytes,
            max_pair_bytes: sum.max_pair_bytes.max(size.max_pair_bytes),
            buffered_bytes: sum.buffered_bytes + size.buffered_bytes,
            streamed_bytes: sum.streamed_bytes + size.streamed_bytes,
        })
    }
}
