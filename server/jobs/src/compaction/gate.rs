//! Backpressure for writes while a compaction frees space for them. Without it, a fast writer would reach the quota
//! first.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_proto::served::etcdserverpb::AlarmType;
use quorate_store::Store;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::budget::{Demand, Thresholds};

/// How long a write waits for lagging watchers. `etcdctl` gives up after five seconds.
const MAX_WAIT_FOR_WATCHERS: Duration = Duration::from_secs(2);

/// Connects a member's writes with [`compact_for_space`](super::compact_for_space), which works in rounds.
#[derive(Debug)]
pub struct CompactionGate {
    pub(super) quota_bytes: u64,
    /// The [`Thresholds`] of the last round.
    compact_bytes: AtomicU64,
    wait_bytes: AtomicU64,
    /// The number of the next round, and the demand that it will serve.
    next: Mutex<(u64, Demand)>,
    pub(super) wake: Notify,
    /// The number of the last round that could free nothing. Every round notifies the receivers.
    futile_round: watch::Sender<u64>,
}

/// The database is at its quota, and the compaction that would free space hasn't succeeded in time.
#[derive(Debug, thiserror::Error)]
#[error("no compaction has freed space in time")]
pub struct SpaceNotFreed;

impl CompactionGate {
    pub fn new(quota_bytes: Option<u64>) -> Self {
        Self {
            quota_bytes: quota_bytes.unwrap_or(u64::MAX),
            compact_bytes: AtomicU64::new(u64::MAX),
            wait_bytes: AtomicU64::new(u64::MAX),
            next: Mutex::new((1, Demand::default())),
            wake: Notify::new(),
            futile_round: watch::Sender::new(0),
        }
    }

    /// Waits until there is space for a write of `bytes`, or until it is clear that compactions can't provide it.
    /// Returns the size in use with which the caller must check the quota. A later one could include concurrent writes,
    /// and raise the alarm for history.
    pub async fn admit(&self, store: &Store, bytes: u64, timeout: Duration) -> Result<u64, SpaceNotFreed> {
        let in_use = || store.size().in_use.unsigned_abs();
        let size = in_use();
        if size >= self.compact_bytes.load(Ordering::Relaxed) {
            self.wake.notify_one();
        }
        // The alarm refuses the write anyway.
        if self.has_space(size, bytes) || has_nospace_alarm(store) {
            return Ok(size);
        }
        // The box keeps this rare case out of every write's future.
        Box::pin(self.wait(in_use, bytes, timeout)).await
    }

    async fn wait(&self, in_use: impl Fn() -> u64, bytes: u64, timeout: Duration) -> Result<u64, SpaceNotFreed> {
        let (started, mut rounds) = (Instant::now(), self.futile_round.subscribe());
        let mut first_round = u64::MAX;
        loop {
            let size = in_use();
            if *rounds.borrow_and_update() >= first_round || self.has_space(size, bytes) {
                return Ok(size);
            }
            if started.elapsed() >= timeout {
                return if self.is_within_quota(size, bytes) { Ok(size) } else { Err(SpaceNotFreed) };
            }
            first_round = first_round.min(self.demand(bytes, started.elapsed() >= MAX_WAIT_FOR_WATCHERS));
            let _ = tokio::time::timeout_at(started + timeout, rounds.changed()).await;
        }
    }

    /// Returns the number of the round that will see the demand.
    fn demand(&self, bytes: u64, is_overdue: bool) -> u64 {
        let (round, demand) = &mut *self.next.lock();
        *demand = Demand { bytes: demand.bytes.max(bytes), is_overdue: demand.is_overdue || is_overdue };
        self.wake.notify_one();
        *round
    }

    pub(super) fn has_space(&self, in_use_bytes: u64, bytes: u64) -> bool {
        in_use_bytes <= self.wait_bytes.load(Ordering::Relaxed) && self.is_within_quota(in_use_bytes, bytes)
    }

    pub(super) fn is_within_quota(&self, size_bytes: u64, bytes: u64) -> bool {
        size_bytes.saturating_add(bytes) < self.quota_bytes
    }

    pub(super) fn set_thresholds(&self, thresholds: Thresholds) {
        self.compact_bytes.store(thresholds.compact_bytes, Ordering::Relaxed);
        self.wait_bytes.store(thresholds.wait_bytes, Ordering::Relaxed);
    }

    /// Returns the round's number and demand. Writes that still wait after the round repeat their demand.
    pub(super) fn start_round(&self) -> (u64, Demand) {
        let mut next = self.next.lock();
        let round = *next;
        *next = (round.0 + 1, Demand::default());
        round
    }

    pub(super) fn end_round(&self, round: u64, is_futile: bool) {
        self.futile_round.send_modify(|futile| *futile = if is_futile { round } else { *futile });
    }
}

pub(super) fn has_nospace_alarm(store: &Store) -> bool {
    store.alarms().iter().any(|alarm| alarm.alarm() == AlarmType::Nospace)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(7);

    fn gate() -> CompactionGate {
        let gate = CompactionGate::new(Some(100));
        gate.set_thresholds(Thresholds { compact_bytes: 80, wait_bytes: 90 });
        gate
    }

    #[tokio::test(start_paused = true)]
    async fn write_becomes_overdue_and_proceeds_when_space_is_freed() {
        let (gate, in_use) = (gate(), AtomicU64::new(95));
        let mut write = pin!(gate.wait(|| in_use.load(Ordering::Relaxed), 3, TIMEOUT));
        for is_overdue in [false, true] {
            assert!(poll!(&mut write).is_pending());
            let (round, demand) = gate.start_round();
            assert_eq!(demand, Demand { bytes: 3, is_overdue });
            tokio::time::sleep(MAX_WAIT_FOR_WATCHERS).await;
            gate.end_round(round, false);
        }
        in_use.store(60, Ordering::Relaxed);
        write.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn write_gives_up_only_after_a_futile_round_that_knew_of_it() {
        let gate = gate();
        let (earlier, _) = gate.start_round();
        let mut write = pin!(gate.wait(|| 99, 3, TIMEOUT));
        assert!(poll!(&mut write).is_pending());
        gate.end_round(earlier, true);
        assert!(poll!(&mut write).is_pending());
        gate.end_round(gate.start_round().0, true);
        assert!(poll!(&mut write).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn write_fails_at_its_timeout_only_if_it_exceeds_the_quota() {
        assert!(gate().wait(|| 95, 3, TIMEOUT).await.is_ok());
        assert!(gate().wait(|| 99, 3, TIMEOUT).await.is_err());
    }
}
