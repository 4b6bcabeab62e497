//! WAL configuration and metrics hooks.

use std::sync::Arc;
use std::time::Duration;

use quorate_machine::full_disk::DiskFullGate;

use super::disk::{Disk, RealDisk};

/// Size to which etcd and Quorate preallocate a segment.
pub const SEGMENT_BYTES: u64 = 64_000_000;

/// WAL configuration.
#[derive(Clone)]
pub struct Options {
    /// Size of a segment in bytes, which is preallocated. Default 64 MB, as in etcd. A segment is larger only if it
    /// holds a single larger record.
    pub segment_bytes: u64,
    /// Maximum bytes of durable entries to keep in memory. Each entry counts as its data plus [`ENTRY_OVERHEAD_BYTES`].
    /// Default 16 MiB. Entries that aren't durable yet don't count: `queue_bytes` limits those.
    pub tail_bytes: usize,
    /// Maximum bytes that may wait to be written. Default 16 MiB. The command that exceeds the limit is still accepted.
    pub queue_bytes: usize,
    /// Maximum number of commands that may wait to be written. Default 4096.
    pub queue_commands: usize,
    /// Receives the durations of writes and fsyncs.
    pub observer: Arc<dyn Observer>,
    /// The file system that holds the WAL.
    pub disk: Arc<dyn Disk>,
    /// Whether to wait for space when the disk is full. By default the WAL fails at once.
    pub disk_full_gate: DiskFullGate,
    /// How long purged segments stay on disk, unless space is short or the WAL is closed. Default zero.
    pub purge_delay: Duration,
    /// How many of the newest full segments recovery reads. For older ones, it reads a summary, so their corruption shows
    /// only when their entries are read. Default `None`, which means all.
    pub verified_segments: Option<usize>,
}

/// Memory that an entry takes besides its data: its slot, its share of an allocation, and the allocator's overhead.
/// Because of it, a limit in bytes also bounds the number of entries.
pub const ENTRY_OVERHEAD_BYTES: usize = 96;

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: SEGMENT_BYTES,
            tail_bytes: 16 << 20,
            queue_bytes: 16 << 20,
            queue_commands: 4096,
            observer: Arc::new(NoopObserver),
            disk: Arc::new(RealDisk::default()),
            disk_full_gate: DiskFullGate::default(),
            purge_delay: Duration::ZERO,
            verified_segments: None,
        }
    }
}

/// Metrics hooks. They run on the writer thread, so they must be fast.
pub trait Observer: Send + Sync + 'static {
    /// Reports that a WAL fsync begins.
    fn on_fsync_start(&self) {}
    /// Reports the latency of a WAL fsync.
    fn on_fsync(&self, _took: Duration) {}
    /// Reports the size and latency of a write.
    fn on_write(&self, _bytes: usize, _took: Duration) {}
}

struct NoopObserver;

impl Observer for NoopObserver {}
