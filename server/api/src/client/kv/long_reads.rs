//! Concurrency limit for CPU-heavy reads.

use std::sync::Arc;
use std::thread;

use quorate_machine::threads;
use tokio::sync::Semaphore;
use tonic::Status;

/// Concurrent long reads per CPU. Hundreds of them would starve the threads that handle Raft heartbeats, and trigger an
/// election.
const PERMITS_PER_CPU: usize = 8;

/// Permits for long reads, granted in order of arrival.
pub struct LongReadLimiter(Arc<Semaphore>);

impl Default for LongReadLimiter {
    fn default() -> Self {
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        Self(Arc::new(Semaphore::new(PERMITS_PER_CPU * cpus)))
    }
}

impl LongReadLimiter {
    /// Waits for a permit, and runs the read on another thread. The read keeps the permit until it ends, even if the
    /// caller disconnects.
    pub async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
        // The semaphore is never closed.
        let permit = self.0.clone().acquire_owned().await.ok();
        let running = threads::spawn_blocking(move || {
            let _permit = permit;
            read()
        });
        running.await.map_err(|error| Status::internal(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn read_concurrency_stays_limited_when_clients_cancel() {
        const PERMITS: usize = 3;
        let reads = LongReadLimiter(Arc::new(Semaphore::new(PERMITS)));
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
