//! Measures and resizes the store's memory.

use std::sync::atomic::Ordering;

use crate::backend::{Backend, Family, try_scan};
use crate::kv::row::KeyValueRef;
use crate::{Error, Options, Store};

/// What a member needs besides its index and its shares of the budget.
const BASE_BYTES: usize = 64 << 20;
const INDEXED_ROW_BYTES: usize = 24;
const CHECK_INTERVAL_BYTES: usize = 2 << 20;
const MIN_FREE_BYTES: usize = 24 << 20;

impl Store {
    /// Adopts the memory limits of `options`. Call it periodically: watchers return their memory gradually, and a Raft
    /// snapshot opens with the first options.
    pub fn resize(&self, options: &Options) -> Result<(), Error> {
        self.watch().resize(&options.watch);
        let backend = self.shared.read().backend.clone();
        backend.resize(options)
    }

    /// Returns the memory of the block cache.
    pub fn cached_bytes(&self) -> usize {
        self.shared.read().backend.cached_bytes()
    }

    /// Blocks writes for about a millisecond per million keys.
    pub fn index_bytes(&self) -> usize {
        self.shared.read().index.memory_bytes()
    }

    /// Returns whether, since the last call, a compaction has removed rows that an earlier one had kept.
    pub fn take_removed_old_rows(&self) -> bool {
        self.shared.has_removed_old_rows.swap(false, Ordering::Relaxed)
    }
}

/// Recommends a limit with room for the second index of an incoming Raft snapshot.
pub fn log_large_index(index_bytes: usize) {
    tracing::warn!(
        index_bytes,
        needed_mib = (3 * index_bytes + BASE_BYTES).next_multiple_of(BASE_BYTES) >> 20,
        "the key index is too large for this member's memory; raise its limit to needed-mib, or delete keys and compact"
    );
}

/// Logs the size of the whole index before its rebuild runs out of memory. The rebuild goes on, because it may still
/// succeed, for example with swap.
#[derive(Default)]
pub(crate) struct IndexForecast {
    /// The size of the rows so far, without prefix compression.
    raw_bytes: usize,
    has_logged: bool,
}

impl IndexForecast {
    /// Counts a row of `key`.
    pub fn is_due(&mut self, key: &[u8], options: &Options) -> bool {
        let checks = self.raw_bytes / CHECK_INTERVAL_BYTES;
        self.raw_bytes += INDEXED_ROW_BYTES + key.len();
        self.raw_bytes / CHECK_INTERVAL_BYTES > checks && !self.has_logged && !(options.is_memory_free)(MIN_FREE_BYTES)
    }

    /// Extrapolates from the index of the rows up to `row`.
    pub fn log(&mut self, index_bytes: usize, backend: &dyn Backend, row: &[u8]) -> Result<(), Error> {
        self.has_logged = true;
        let mut all_bytes = self.raw_bytes;
        try_scan::<Error>(backend, Family::Key, row, None, |_, value| {
            all_bytes += KeyValueRef::parse(value).map_or(0, |pair| INDEXED_ROW_BYTES + pair.key.len());
            Ok(())
        })?;
        log_large_index((index_bytes as f64 * all_bytes as f64 / self.raw_bytes as f64) as usize);
        Ok(())
    }
}
