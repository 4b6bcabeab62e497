//! By how much the WAL's fsyncs exceed what is usual for this disk. A process has one WAL.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::threads::is_simulated;

/// The p99 that etcd recommends. It is the estimate until fsyncs correct it.
const INITIAL_P99: Duration = Duration::from_millis(10);
/// An fsync is slow if it takes this many times the usual p99, and at least [`MIN_SLOW`].
const SLOW_FACTOR: f64 = 1.5;
const MIN_SLOW: Duration = Duration::from_millis(2);
/// How much an fsync above the estimate raises it. 99 fsyncs below it undo that.
const P99_STEP: f64 = 1.1;

static LATENCY: Mutex<Latency> = Mutex::new(Latency::NEW);
/// The number of live [`BulkWork`]s.
static JOBS: AtomicUsize = AtomicUsize::new(0);

pub fn record_fsync_start() {
    LATENCY.lock().totals.is_in_fsync = !is_simulated();
}

pub fn record_fsync(took: Duration) {
    // Simulated members share the process, and must not sleep.
    if !is_simulated() {
        LATENCY.lock().record(took, JOBS.load(Ordering::Relaxed) > 0);
    }
}

pub fn record_write(bytes: usize) {
    LATENCY.lock().totals.bytes += bytes as u64;
}

pub(super) fn totals() -> Totals {
    LATENCY.lock().totals
}

/// What the WAL has done.
#[derive(Debug, Clone, Copy)]
pub(super) struct Totals {
    pub fsyncs: u64,
    pub bytes: u64,
    /// The time that fsyncs have spent after they became slow.
    pub delay: Duration,
    /// Whether an fsync has started that the other fields don't count yet.
    pub is_in_fsync: bool,
}

impl Totals {
    pub fn since(self, earlier: Self) -> Self {
        Self {
            fsyncs: self.fsyncs - earlier.fsyncs,
            bytes: self.bytes - earlier.bytes,
            delay: self.delay.saturating_sub(earlier.delay),
            is_in_fsync: self.is_in_fsync,
        }
    }
}

/// While it lives, fsyncs don't count as usual.
pub(super) struct BulkWork(());

impl BulkWork {
    pub fn begin() -> Self {
        JOBS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for BulkWork {
    fn drop(&mut self) {
        JOBS.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Latency {
    usual_p99: Duration,
    totals: Totals,
}

impl Latency {
    const NEW: Self = Self {
        usual_p99: INITIAL_P99,
        totals: Totals { fsyncs: 0, bytes: 0, delay: Duration::ZERO, is_in_fsync: false },
    };

    fn record(&mut self, took: Duration, has_bulk_work: bool) {
        self.totals.fsyncs += 1;
        self.totals.is_in_fsync = false;
        self.totals.delay += took.saturating_sub(self.usual_p99.mul_f64(SLOW_FACTOR).max(MIN_SLOW));
        if !has_bulk_work {
            let factor = if took > self.usual_p99 { P99_STEP } else { P99_STEP.powf(-1.0 / 99.0) };
            // Zero could never grow again.
            self.usual_p99 = self.usual_p99.mul_f64(factor).max(Duration::from_micros(100));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the delay of 1,000 fsyncs that take up to `max_ms`.
    fn delay(latency: &mut Latency, max_ms: u32, has_bulk_work: bool) -> Duration {
        let before = latency.totals;
        (0..1000).for_each(|at| latency.record(Duration::from_micros(at * 37 % 1000) * max_ms, has_bulk_work));
        latency.totals.since(before).delay
    }

    #[test]
    fn usual_latency_of_a_slow_disk_is_no_delay() {
        let mut latency = Latency::NEW;
        assert!(delay(&mut latency, 100, false) > Duration::ZERO);
        assert_eq!(delay(&mut latency, 100, true), Duration::ZERO);
    }

    #[test]
    fn latency_during_bulk_work_never_becomes_usual() {
        let mut latency = Latency::NEW;
        for _ in 0..5 {
            assert_eq!(delay(&mut latency, 1, false), Duration::ZERO);
        }
        let first = delay(&mut latency, 8, true);
        assert!(first > Duration::from_secs(1), "{first:?}");
        assert_eq!(delay(&mut latency, 8, true), first);
    }
}
