//! Sizes caches and buffers for the memory that a member should use.

use quorate_config::Config;
use quorate_store as store;
use quorate_wal as wal;

use crate::memory_limit;

/// A lower budget shrinks nothing further. The rest of the process needs about half of this.
const MIN_BYTES: usize = 64 << 20;

#[derive(Clone, Copy)]
pub struct MemoryBudget(usize);

impl MemoryBudget {
    pub fn new(config: &Config) -> Self {
        Self(config.memory_budget_bytes.unwrap_or(usize::MAX).min(memory_limit::bytes()).max(MIN_BYTES))
    }

    pub fn bytes(self) -> usize {
        self.0
    }

    pub fn store_options(self) -> store::Options {
        // Only the hard limit refuses requests. As in etcd, a large watch response may exceed `GOMEMLIMIT`.
        let watch = store::watch::Options::for_memory_limit(memory_limit::bytes());
        let default = store::Options::default();
        store::Options {
            cache_bytes: default.cache_bytes.min(self.0 / 8),
            write_buffer_bytes: default.write_buffer_bytes.min(self.0 / 32),
            is_memory_free: memory_limit::is_free,
            watch: store::watch::Options { ring_bytes: watch.ring_bytes.min(self.0 / 16), ..watch },
            ..default
        }
    }

    pub fn response_pool_bytes(self) -> usize {
        self.0 / 8
    }

    pub fn wal_options(self) -> wal::Options {
        let default = wal::Options::default();
        // The queue keeps its size, because Raft waits while it is full.
        wal::Options { tail_bytes: default.tail_bytes.min(self.0 / 32), ..default }
    }
}
