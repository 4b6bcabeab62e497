//! Hooks through which Raft reports metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_store::operation::Operation;
use quorate_telemetry::traffic::{Meter, Totals};

/// Receives metric events. Called on hot paths, so implementations must be fast and must not block.
pub trait Observer: Send + Sync {
    /// Returns the byte counter for all connections with a member, no matter which side opened them.
    fn meter(&self, member_id: u64) -> Arc<dyn Meter>;
    /// Records the round-trip time of a heartbeat.
    fn round_trip(&self, member_id: u64, took: Duration);
    /// This leader sent a heartbeat late.
    fn heartbeat_late(&self);
    /// A read index round failed and will be retried, or, if `timed_out` is true, a read timed out.
    fn read_barrier_failed(&self, timed_out: bool);
    /// The leader promoted a learner, or refused to.
    fn promoted(&self, refusal: Option<&str>);
    /// An RPC to a peer failed.
    fn send_failed(&self, member_id: u64);
    /// A peer's message couldn't be read or decoded.
    fn receive_failed(&self, member_id: u64);
    /// A peer became active or inactive.
    fn active(&self, member_id: u64, active: bool);
    /// A local proposal finished. `decided` is false if it timed out or had no leader.
    fn proposed(&self, operation: Operation, decided: bool, took: Duration);
    /// A batch of committed entries was written to the store. `last` is the index of its last entry.
    fn applied(&self, entries: usize, last: u64, took: Duration);
    /// A snapshot transfer to or from a peer started.
    fn snapshot_transfer_started(&self, member_id: u64, direction: Direction);
    /// A snapshot transfer finished. `took` is `None` if it failed.
    fn snapshot_transfer_finished(&self, member_id: u64, direction: Direction, took: Option<Duration>);
    /// A received snapshot became durable, this long after its last byte was written.
    fn snapshot_synced(&self, took: Duration);
    /// Installation of a received snapshot started or, if `in_progress` is false, finished.
    fn installing(&self, in_progress: bool);
}

/// Observer that ignores all measurements, for tests and simulations.
pub struct NoopObserver;

impl Observer for NoopObserver {
    fn meter(&self, _: u64) -> Arc<dyn Meter> {
        Arc::new(Totals::default())
    }
    fn round_trip(&self, _: u64, _: Duration) {}
    fn heartbeat_late(&self) {}
    fn read_barrier_failed(&self, _: bool) {}
    fn promoted(&self, _: Option<&str>) {}
    fn send_failed(&self, _: u64) {}
    fn receive_failed(&self, _: u64) {}
    fn active(&self, _: u64, _: bool) {}
    fn proposed(&self, _: Operation, _: bool, _: Duration) {}
    fn applied(&self, _: usize, _: u64, _: Duration) {}
    fn snapshot_transfer_started(&self, _: u64, _: Direction) {}
    fn snapshot_transfer_finished(&self, _: u64, _: Direction, _: Option<Duration>) {}
    fn snapshot_synced(&self, _: Duration) {}
    fn installing(&self, _: bool) {}
}

/// Direction of a snapshot transfer, as seen by this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Send,
    Receive,
}

/// A snapshot transfer in progress. If it is dropped before [`succeeded`](Self::succeeded) is called, it counts as
/// failed.
pub struct SnapshotTransfer {
    observer: Arc<dyn Observer>,
    member_id: u64,
    direction: Direction,
    started: Instant,
    took: Option<Duration>,
}

impl SnapshotTransfer {
    pub fn start(observer: Arc<dyn Observer>, member_id: u64, direction: Direction) -> Self {
        observer.snapshot_transfer_started(member_id, direction);
        Self { observer, member_id, direction, started: Instant::now(), took: None }
    }

    pub fn succeeded(mut self) {
        self.took = Some(self.started.elapsed());
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        self.observer.snapshot_transfer_finished(self.member_id, self.direction, self.took);
    }
}
