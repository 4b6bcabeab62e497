//! The memory that all streams of a member share for large revisions and large steps.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Size of a permit. A semaphore grants at most `u32::MAX` permits at once.
const PERMIT_BYTES: usize = 1 << 10;
/// A queue that hasn't moved for this long is reported as stalled.
const STALL: Duration = Duration::from_secs(10);
/// How long a client may accept no data while its memory would only make another stream faster. gRPC clients buffer
/// megabytes, so one that reads 50 kB a second also accepts nothing for half a minute.
const STALL_WITHOUT_QUEUE: Duration = Duration::from_secs(60);
/// A slow client keeps its reservation. So a stream leaves the queue after this many reports in a row.
const MAX_STALLS: usize = 3;

#[derive(Debug)]
pub struct Budget {
    free: Arc<Semaphore>,
    total_bytes: AtomicUsize,
    /// The free and the reserved permits. After a resize, they may exceed `total_bytes` for a while.
    permits: AtomicUsize,
    /// Signals each end of a successful wait.
    granted: watch::Sender<()>,
    /// Signals each stall, with the time for which a stream that has a reservation may accept no data.
    stalled: watch::Sender<Duration>,
    /// When a synced stream has last reported that it gets no spare memory.
    starved_at: Mutex<Option<Instant>>,
}

impl Budget {
    pub fn new(total_bytes: usize) -> Self {
        let permits = permits(total_bytes) as usize;
        Self {
            free: Arc::new(Semaphore::new(permits)),
            total_bytes: total_bytes.into(),
            permits: permits.into(),
            granted: watch::Sender::new(()),
            stalled: watch::Sender::new(STALL),
            starved_at: Mutex::default(),
        }
    }

    /// Removes only free permits. A later call removes the others.
    pub fn resize(&self, total_bytes: usize) {
        let (before, wanted) = (self.permits.load(Relaxed), permits(total_bytes) as usize);
        self.total_bytes.store(total_bytes, Relaxed);
        self.free.add_permits(wanted.saturating_sub(before));
        self.permits.store(before.max(wanted) - self.free.forget_permits(before.saturating_sub(wanted)), Relaxed);
    }

    pub fn total_bytes(&self) -> usize {
        self.total_bytes.load(Relaxed)
    }

    pub fn reserved_bytes(&self) -> usize {
        self.permits.load(Relaxed).saturating_sub(self.free.available_permits()) * PERMIT_BYTES
    }

    pub fn waiting(&self) -> usize {
        self.granted.receiver_count()
    }

    pub fn stalls(&self) -> watch::Receiver<Duration> {
        self.stalled.subscribe()
    }

    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        Arc::clone(&self.free).try_acquire_many_owned(permits(bytes)).ok()
    }

    /// Reserves memory that the caller can do without. Half of the budget stays for those that can't. Reads of
    /// history leave another eighth, so that clients which stall while they catch up can't make a synced stream lag.
    pub fn try_reserve_spare(&self, bytes: usize, is_for_history: bool) -> Option<Reservation> {
        let eighths = if is_for_history { 3 } else { 4 };
        (self.reserved_bytes() + bytes <= self.total_bytes() / 8 * eighths).then(|| self.try_reserve(bytes))?
    }

    /// Reports a stall, so that clients which have stopped reading lose their reservations. Each report wakes a task for
    /// every stream, so they are rare. A queue reports its own stalls.
    pub fn report_starved_stream(&self) {
        let mut starved_at = self.starved_at.lock();
        if self.waiting() == 0 && starved_at.is_none_or(|time| time.elapsed() >= STALL) {
            *starved_at = Some(Instant::now());
            self.stalled.send_replace(STALL_WITHOUT_QUEUE);
        }
    }

    /// Waits until `bytes` are free. Callers are served in order. Returns `None` if the queue stays stalled.
    pub async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let acquire = Arc::clone(&self.free).acquire_many_owned(permits(bytes));
        let (granted, stalled) = (self.granted.clone(), self.stalled.clone());
        // The timeout needs its own task: a connection stops polling a stream whose client doesn't read.
        let task = tokio::spawn(async move {
            tokio::select! {
                biased;
                reservation = acquire => reservation.ok().inspect(|_| granted.send_replace(())),
                () = report_stalls(granted.subscribe(), stalled) => None,
            }
        });
        AbortOnDropHandle::new(task).await.ok()?
    }
}

async fn report_stalls(mut moves: watch::Receiver<()>, stalled: watch::Sender<Duration>) {
    let mut stalls = 0;
    while stalls < MAX_STALLS {
        if tokio::time::timeout(STALL, moves.changed()).await.is_ok() {
            stalls = 0;
        } else {
            stalls += 1;
            stalled.send_replace(STALL);
        }
    }
}

/// A part of the [`Budget`], which is freed on drop.
pub type Reservation = OwnedSemaphorePermit;

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_shrinks_as_reservations_end() {
        let budget = Budget::new(8 << 10);
        let held = budget.try_reserve(6 << 10);
        budget.resize(2 << 10);
        assert_eq!((budget.reserved_bytes(), budget.free.available_permits()), (6 << 10, 0));
        drop(held);
        for kib in [2, 9] {
            budget.resize(kib << 10);
            assert_eq!((budget.reserved_bytes(), budget.free.available_permits()), (0, kib));
        }
    }
}
