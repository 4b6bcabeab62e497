//! Metrics hooks of the store.

use std::time::Duration;

use crate::operation::Operation;

/// Receives reports about the store's work. The store calls these methods during the work, sometimes with the writer's
/// lock held, so they must be quick and must not block.
pub trait Observer: Send + Sync {
    /// Reports that a request from the Raft log was applied or rejected.
    fn on_request(&self, operation: Operation, success: bool, took: Duration);
    /// Reports the operation counts of an applied batch.
    fn on_batch(&self, counts: &OpCounts);
    /// Reports the number of ranges that a read served.
    fn on_ranges(&self, ranges: u64);
    /// Reports that a read acquired or released a backend snapshot.
    fn on_read_snapshot(&self, is_acquired: bool);
    /// Reports that a hash was computed, either of the history up to a revision or of all rows.
    fn on_hash(&self, up_to_revision: bool, took: Duration);
    /// Reports that a defragmentation begins (`took` is `None`) or has ended.
    fn on_defragment(&self, took: Option<Duration>);
    /// Reports one step of removing compacted rows. `rows` is the number of removed rows, `took` the duration of the
    /// step, and `index_held` the part of it during which the index was locked.
    fn on_compaction_step(&self, rows: u64, took: Duration, index_held: Duration);
    /// Reports that all rows of a compaction are removed.
    fn on_compaction_done(&self, took: Duration);
}

/// Operation counts of a batch of requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpCounts {
    pub ranges: u64,
    pub puts: u64,
    /// Total size of the keys and values that were put, in bytes.
    pub put_bytes: u64,
    /// Delete operations, including those that found no key.
    pub deletes: u64,
    /// Number of transactions and lease revocations that executed more than one operation. As in etcd's metrics, a
    /// transaction with a single put, for example, counts only as a put.
    pub txns: u64,
    /// TTLs of the granted leases, in seconds.
    pub granted: Vec<i64>,
    pub revoked: u64,
}

impl OpCounts {
    pub(super) fn operations(&self) -> u64 {
        self.ranges + self.puts + self.deletes
    }
}
