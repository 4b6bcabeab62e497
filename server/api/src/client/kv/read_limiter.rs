//! Concurrency limits for reads on blocking threads.
//!
//! Each kind of read has its own threads, so Raft still gets one of tokio's while the reads wait for a disk.

use std::sync::Arc;
use std::thread;

use quorate_machine::threads::BlockingPool;
use tokio::sync::Semaphore;
use tonic::Status;

use crate::memory::Budget;

/// Concurrent long reads per CPU. Hundreds of them would starve the threads that handle Raft heartbeats, and trigger an
/// election.
const PERMITS_PER_CPU: usize = 8;
const MAX_LONG_READS: usize = 128;
/// Enough to keep a disk's queue full.
const MAX_SHORT_READS: usize = 64;
const MAX_STATE_READS: usize = 16;
/// The allocators keep about 2 MiB for each thread that has read many rows.
const BUDGET_BYTES_PER_THREAD: usize = 16 << 20;
const MIN_READS: usize = 4;

fn permits(wanted: usize, budget: Budget) -> usize {
    wanted.min(budget.bytes / BUDGET_BYTES_PER_THREAD).max(MIN_READS)
}

fn long_permits(budget: Budget) -> usize {
    permits(MAX_LONG_READS.min(PERMITS_PER_CPU * thread::available_parallelism().map_or(1, usize::from)), budget)
}

/// Permits for reads, granted in order of arrival.
#[derive(Clone)]
pub struct ReadLimiter {
    permits: Arc<Semaphore>,
    threads: Arc<BlockingPool>,
}

impl ReadLimiter {
    fn new(max_reads: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(max_reads)), threads: Arc::new(BlockingPool::new(max_reads)) }
    }

    /// For reads of many keys.
    pub fn long(budget: Budget) -> Self {
        Self::new(long_permits(budget))
    }

    /// For each of the two passes of streamed reads.
    pub fn streamed(budget: Budget) -> Self {
        Self::new((long_permits(budget) / 4).max(2))
    }

    /// For reads of a few keys.
    pub fn short(budget: Budget) -> Self {
        Self::new(permits(MAX_SHORT_READS, budget))
    }

    /// For reads that wait only for the store's lock. Lease renewals and writes must not queue behind disk reads.
    pub fn state() -> Self {
        Self::new(MAX_STATE_READS)
    }

    /// Waits for a permit, and runs the read on another thread. The read keeps the permit until it ends, even if the
    /// caller disconnects.
    pub async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
        // The semaphore is never closed.
        let permit = self.permits.clone().acquire_owned().await.ok();
        let running = self.threads.spawn(move || {
            let _permit = permit;
            read()
        });
        running.await.map_err(|error| Status::internal(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn reads_stay_on_few_threads_while_tokio_has_many_idle() {
        let barriers = std::iter::repeat_n(Arc::new(Barrier::new(20)), 20);
        join_all(barriers.map(|barrier| tokio::task::spawn_blocking(move || barrier.wait()))).await;
        let reads = ReadLimiter::new(2);
        let threads = join_all((0..200).map(|_| reads.run(|| thread::current().id()))).await;
        assert!(threads.into_iter().map(Result::unwrap).collect::<HashSet<_>>().len() <= 2);
    }

    #[tokio::test]
    async fn read_concurrency_stays_limited_when_clients_cancel() {
        const PERMITS: usize = 3;
        let reads = ReadLimiter::new(PERMITS);
        let (running, peak) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let read = || {
            let (running, peak) = (running.clone(), peak.clone());
            reads.run(move || {
                peak.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                thread::park_timeout(Duration::from_millis(5));
                running.fetch_sub(1, Ordering::SeqCst);
            })
        };
        for _ in 0..2 {
            let pending = join_all((0..20).map(|_| read()));
            assert!(tokio::time::timeout(Duration::from_millis(1), pending).await.is_err());
        }
        assert!(join_all((0..20).map(|_| read())).await.into_iter().all(|read| read.is_ok()));
        assert!(peak.load(Ordering::SeqCst) <= PERMITS);
    }
}
