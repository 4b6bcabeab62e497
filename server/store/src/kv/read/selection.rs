//! Finds the versions that a range request selects, with the index alone.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::served::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::served::etcdserverpb::{self as pb};

use super::memory::CHECK_INTERVAL_BYTES;
use super::size::ReadSize;
use crate::kv::index::{Index, KeyRange, Order, Version};

/// A version that a request selects.
#[derive(Debug, Clone)]
pub(crate) struct SelectedVersion {
    pub version: Version,
    /// Set only for `keys_only` requests. Other requests get the key from the stored row.
    pub key: Bytes,
    /// Size of the key, and of the value if the request needs it.
    pub read_bytes: usize,
}

/// The number and the [`SelectedVersion::read_bytes`] of the selected versions.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub keys: usize,
    pub bytes: usize,
    pub max_pair_bytes: usize,
}

/// A search of the index, which can be split into several steps.
pub(crate) struct Selection<'r> {
    request: &'r pb::RangeRequest,
    /// The part of the range that wasn't searched yet. `None` before the first step.
    remaining: Option<KeyRange>,
    order: Order,
    /// Number of versions after which the search may end.
    max_results: usize,
    found: Vec<SelectedVersion>,
    /// False if only the totals are needed.
    keeps_found: bool,
    key_bytes: usize,
    totals: Totals,
    /// Number of existing keys that were visited, including those that the filters exclude.
    walked: usize,
    /// Whether the search ended before the end of the range.
    is_truncated: bool,
}

impl<'r> Selection<'r> {
    pub(crate) fn new(request: &'r pb::RangeRequest) -> Self {
        let (target, order) = (request.sort_target(), request.sort_order());
        // Decide whether the index scan can stop at the request's `limit`. It can if results are sorted by key. As in
        // etcd, it also stops for other sort targets if the request has no sort order and no filters. One extra key is
        // collected to compute the response's `more` flag.
        let limit_ends_walk = target == SortTarget::Key || (order == SortOrder::None && !has_filters(request));
        let max_results = match usize::try_from(request.limit) {
            Ok(limit) if limit > 0 && limit_ends_walk => limit.saturating_add(1),
            _ => usize::MAX,
        };
        let backwards = target == SortTarget::Key && order == SortOrder::Descend;
        Self {
            request,
            remaining: None,
            order: if backwards { Order::Descending } else { Order::Ascending },
            max_results,
            found: Vec::new(),
            keeps_found: true,
            key_bytes: 0,
            totals: Totals::default(),
            walked: 0,
            is_truncated: false,
        }
    }

    pub(super) fn for_totals(request: &'r pb::RangeRequest) -> Self {
        Self { keeps_found: false, ..Self::new(request) }
    }

    /// Returns the requested revision. `None` means the current one.
    pub(crate) fn revision(&self) -> Option<i64> {
        (self.request.revision > 0).then_some(self.request.revision)
    }

    /// Continues the search at revision `at`, for at most `max_keys` keys. Returns true if the search is complete.
    pub(crate) fn walk(&mut self, index: &Index, at: Option<i64>, max_keys: usize) -> bool {
        if self.request.count_only {
            return true;
        }
        if self.request.range_end.is_empty() {
            if let Some(version) = index.get(&self.request.key, at.unwrap_or(i64::MAX)) {
                self.add(&self.request.key, version);
            }
            return true;
        }
        let mut left = max_keys;
        // The caller checks its memory between the steps.
        let max_key_bytes = self.key_bytes + CHECK_INTERVAL_BYTES;
        let mut stopped_at = None;
        let remaining =
            self.remaining.take().unwrap_or_else(|| KeyRange::new(&self.request.key, &self.request.range_end));
        index.visit(&remaining, at, self.order, |key, version| {
            self.add(key, version);
            if self.totals.keys >= self.max_results {
                self.is_truncated = true;
                return ControlFlow::Break(());
            }
            left -= 1;
            if left == 0 || self.key_bytes > max_key_bytes {
                stopped_at = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        match stopped_at {
            None => true,
            Some(key) => {
                self.remaining = match self.order {
                    Order::Ascending => Some(remaining.after(&key)),
                    Order::Descending => Some(remaining.before(&key)),
                };
                false
            }
        }
    }

    fn add(&mut self, key: &[u8], version: Version) {
        self.walked += 1;
        if !self.selects(&version) {
            return;
        }
        let read_bytes = key.len() + self.value_bytes(&version);
        self.totals.keys += 1;
        self.totals.bytes += read_bytes;
        self.totals.max_pair_bytes = self.totals.max_pair_bytes.max(read_bytes);
        if self.keeps_found {
            let key = if self.request.keys_only { Bytes::copy_from_slice(key) } else { Bytes::new() };
            self.key_bytes += key.len();
            self.found.push(SelectedVersion { version, key, read_bytes });
        }
    }

    /// Returns the size of a value, or 0 if the request doesn't need it.
    fn value_bytes(&self, version: &Version) -> usize {
        if self.request.keys_only && self.request.sort_target() != SortTarget::Value { 0 } else { version.value_bytes }
    }

    fn selects(&self, version: &Version) -> bool {
        let &pb::RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } =
            self.request;
        let modified = version.modified.main;
        (max_mod_revision == 0 || modified <= max_mod_revision)
            && (min_mod_revision == 0 || modified >= min_mod_revision)
            && (max_create_revision == 0 || version.created <= max_create_revision)
            && (min_create_revision == 0 || version.created >= min_create_revision)
    }

    /// Returns the number of keys in the request's range at revision `at`, including those that the limit and the
    /// filters exclude. The search must be complete.
    pub(crate) fn count(&self, index: &Index, at: Option<i64>) -> i64 {
        let count = if self.request.count_only || self.is_truncated {
            let range = KeyRange::new(&self.request.key, &self.request.range_end);
            match at {
                Some(at) => index.count_at(&range, at),
                None => index.count(&range),
            }
        } else {
            self.walked
        };
        count as i64
    }

    /// Returns the memory of the versions that are selected so far.
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.found) + self.key_bytes
    }

    pub(crate) fn size(&self) -> ReadSize {
        ReadSize::new(self.request, self.totals)
    }

    /// Returns the selected versions in the order of the search.
    pub(crate) fn into_found(self) -> Vec<SelectedVersion> {
        self.found
    }
}

fn has_filters(request: &pb::RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}
