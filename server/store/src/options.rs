//! Settings of a store.

use std::sync::Arc;
use std::time::Duration;

use quorate_machine::full_disk::DiskFullGate;

use super::backend::{Engine, RocksEngine};
use super::integrity::corruption::CorruptionTracker;
use super::watch;

/// Resource limits and storage engine of a store.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of RocksDB's block cache in bytes, shared by all column families.
    pub cache_bytes: usize,
    /// Size of one memtable of key rows in bytes. Up to three may exist at a time. It also limits the other memtables.
    pub write_buffer_bytes: usize,
    /// Memory that the changes of one revision may take. A larger revision is stored in parts, and only its
    /// watched events stay in memory.
    pub revision_buffer_bytes: usize,
    /// Returns whether the process can allocate this many more bytes. Large reads call it as they grow.
    pub is_memory_free: fn(usize) -> bool,
    /// Makes the allocators return their free memory to the system. A refused read calls it at its end.
    pub release_memory: fn(),
    /// Maximum number of files that RocksDB keeps open.
    pub max_open_files: i32,
    /// Number of rows that a compaction reads at once. It removes them in smaller steps.
    pub compaction_batch_rows: usize,
    /// Total pause per compaction batch. It is spread over the batch's steps.
    pub compaction_pause: Duration,
    /// Whether to keep a hash of every compaction. Each hash reads the whole history once. Pending compactions then run
    /// one by one instead of being coalesced.
    pub compaction_hashes: bool,
    /// Size of the rows from which the store keeps an index log, and opens without reading most values.
    pub index_log_min_bytes: usize,
    /// Whether to ignore the index log when the store opens, and so verify all rows.
    pub reads_all_rows: bool,
    /// Whether writes wait for free space when the disk is full. By default they fail.
    pub disk_full_gate: DiskFullGate,
    /// Records the first corruption found in the store's files.
    pub corruption: CorruptionTracker,
    /// Limits on the resources that watchers use.
    pub watch: watch::Options,
    pub engine: Arc<dyn Engine>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
            write_buffer_bytes: 16 << 20,
            revision_buffer_bytes: 4 << 20,
            is_memory_free: |_| true,
            release_memory: || (),
            max_open_files: 1024,
            // Defaults of etcd's `--compaction-batch-limit` and `--compaction-sleep-interval`.
            compaction_batch_rows: 1000,
            compaction_pause: Duration::from_millis(10),
            compaction_hashes: false,
            index_log_min_bytes: 256 << 20,
            reads_all_rows: false,
            disk_full_gate: DiskFullGate::default(),
            corruption: CorruptionTracker::default(),
            watch: watch::Options::default(),
            engine: Arc::new(RocksEngine),
        }
    }
}
