//! Interface for measurements of the other members and of the store, which the metrics use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_store::operation::Operation;
use quorate_telemetry::traffic::{Meter, Totals};

/// Receiver of measurements. It is called often, so implementations must be fast and must not block.
pub trait Observer: Send + Sync {
    /// Returns the byte counter for all connections with a member, no matter which side opened them.
    fn meter(&self, member_id: u64) -> Arc<dyn Meter>;
    /// A member answered a heartbeat after this time.
    fn round_trip(&self, member_id: u64, took: Duration);
    /// This leader got no response to a heartbeat.
    fn heartbeat_failed(&self);
    /// A round of read barriers got no response in time and starts again. If `gave_up` is true, a caller has stopped
    /// waiting.
    fn read_barrier_failed(&self, gave_up: bool);
    /// The leader promoted a learner, or refused to.
    fn promoted(&self, refusal: Option<&str>);
    /// A call to a member failed.
    fn send_failed(&self, member_id: u64);
    /// A member began or stopped answering.
    fn active(&self, member_id: u64, active: bool);
    /// A request of this member has ended. `decided` is false if there was no leader or not enough time.
    fn proposed(&self, operation: Operation, decided: bool, took: Duration);
    /// A batch of committed entries was written to the store. `last` is the index of its last entry.
    fn applied(&self, entries: usize, last: u64, took: Duration);
    /// A snapshot transfer with a member has begun.
    fn transfer_began(&self, member_id: u64, direction: Direction);
    /// A snapshot transfer with a member has ended. `took` is `None` if it failed.
    fn transfer_ended(&self, member_id: u64, direction: Direction, took: Option<Duration>);
    /// A received snapshot begins to replace the store's data. If `begins` is false, the replacement has ended.
    fn installing(&self, begins: bool);
}

/// Observer that ignores all measurements, for tests and simulations.
pub struct Unobserved;

impl Observer for Unobserved {
    fn meter(&self, _: u64) -> Arc<dyn Meter> {
        Arc::new(Totals::default())
    }
    fn round_trip(&self, _: u64, _: Duration) {}
    fn heartbeat_failed(&self) {}
    fn read_barrier_failed(&self, _: bool) {}
    fn promoted(&self, _: Option<&str>) {}
    fn send_failed(&self, _: u64) {}
    fn active(&self, _: u64, _: bool) {}
    fn proposed(&self, _: Operation, _: bool, _: Duration) {}
    fn applied(&self, _: usize, _: u64, _: Duration) {}
    fn transfer_began(&self, _: u64, _: Direction) {}
    fn transfer_ended(&self, _: u64, _: Direction, _: Option<Duration>) {}
    fn installing(&self, _: bool) {}
}

/// Direction of a snapshot transfer, as seen by this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Send,
    Receive,
}

/// A snapshot transfer under way. If it is dropped before [`succeeded`](Self::succeeded) is called, it counts as
/// failed.
pub struct Transfer {
    observer: Arc<dyn Observer>,
    member_id: u64,
    direction: Direction,
    begun: Instant,
    took: Option<Duration>,
}

impl Transfer {
    pub(crate) fn begin(observer: Arc<dyn Observer>, member_id: u64, direction: Direction) -> Self {
        observer.transfer_began(member_id, direction);
        Self { observer, member_id, direction, begun: Instant::now(), took: None }
    }

    pub fn succeeded(mut self) {
        self.took = Some(self.begun.elapsed());
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.observer.transfer_ended(self.member_id, self.direction, self.took);
    }
}
