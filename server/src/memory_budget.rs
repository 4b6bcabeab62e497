//! Sizes caches and buffers for the memory that a member should use.

use quorate_api::memory::Budget;
use quorate_config::Config;
use quorate_store as store;
use quorate_wal as wal;

use crate::memory_limit;

/// A lower budget shrinks nothing further. The rest of the process needs about half of this.
const MIN_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq)]
pub struct MemoryBudget {
    configured_bytes: usize,
    /// Only this limit refuses requests and cancels watchers. As in etcd, a member may exceed `GOMEMLIMIT`.
    limit_bytes: usize,
}

impl MemoryBudget {
    pub fn new(config: &Config) -> Self {
        Self { configured_bytes: config.memory_budget_bytes.unwrap_or(usize::MAX), limit_bytes: memory_limit::bytes() }
    }

    /// Reads the limit again.
    pub fn current(self) -> Self {
        Self { limit_bytes: memory_limit::try_bytes().unwrap_or(self.limit_bytes), ..self }
    }

    pub fn bytes(self) -> usize {
        self.configured_bytes.min(self.limit_bytes).max(MIN_BYTES)
    }

    pub fn store_options(self) -> store::Options {
        let (default, mut watch) =
            (store::Options::default(), store::watch::Options::for_memory_limit(self.limit_bytes));
        watch.ring_bytes = watch.ring_bytes.min(self.bytes() / 16);
        watch.watched_bytes = watch.watched_bytes.min(self.bytes() / 8);
        store::Options {
            cache_bytes: default.cache_bytes.min(self.bytes() / 8),
            write_buffer_bytes: default.write_buffer_bytes.min(self.bytes() / 32),
            is_memory_free: memory_limit::is_free,
            release_memory: memory_limit::release,
            watch,
            ..default
        }
    }

    pub fn for_clients(self) -> Budget {
        Budget { bytes: self.bytes(), limit_bytes: self.limit_bytes }
    }

    pub fn wal_options(self) -> wal::Options {
        let default = wal::Options::default();
        // The queue keeps its size, because Raft waits while it is full.
        wal::Options { tail_bytes: default.tail_bytes.min(self.bytes() / 32), ..default }
    }
}
