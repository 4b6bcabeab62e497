//! The limits of a member's watchers.

/// Limits on the memory and the number of watchers.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size in bytes of the ring buffer of recent events, including cached `prev_kv` values. Its oldest revision may
    /// exceed it. Nothing is buffered while there are no streams. The pages of history that lagging watchers share may
    /// take as much again. Default 64 MiB.
    pub ring_bytes: usize,
    /// Maximum number of watchers on this member. Each takes about 400 bytes. Default 1,000,000, or one per KiB of its
    /// memory.
    pub max_watchers: usize,
    /// Maximum number of watchers on one stream. Default 250,000.
    pub max_watchers_per_stream: usize,
    /// Bytes of events in a step of a stream that keeps up. A single revision may be larger. Default 64 KiB.
    pub batch_bytes: usize,
    /// A revision that takes more memory on one stream is large: it needs a share of `budget_bytes`. Default 4 MiB.
    pub large_bytes: usize,
    /// Memory for large revisions and large steps, on all streams. A watcher that alone needs more is cancelled.
    pub budget_bytes: usize,
    /// Memory for the watched events of a revision that is being applied. If they take more, watchers read them from
    /// history.
    pub watched_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self::for_memory_limit(usize::MAX)
    }
}

impl Options {
    /// Returns the defaults for a member that may use `limit_bytes` of memory.
    pub fn for_memory_limit(limit_bytes: usize) -> Self {
        Self {
            ring_bytes: 64 << 20,
            max_watchers: (limit_bytes >> 10).min(1_000_000),
            max_watchers_per_stream: 250_000,
            batch_bytes: 64 << 10,
            large_bytes: 4 << 20,
            budget_bytes: limit_bytes / 4,
            watched_bytes: limit_bytes / 8,
        }
    }

    /// Replaces `large_bytes` for memory that a stream doesn't share with others.
    pub(super) fn max_unshared_bytes(&self) -> usize {
        self.large_bytes / 16
    }

    /// Leaves room to convert the unshared events to JSON.
    pub(super) fn max_unreserved_bytes(&self) -> usize {
        4 * self.max_unshared_bytes()
    }
}
