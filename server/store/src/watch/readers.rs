//! Runs the streams' slow work on threads that may block, a few at a time.

use std::pin::Pin;
use std::sync::Arc;

use quorate_machine::threads;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use super::Error;

/// The number of threads that each [`Queue`] may use.
const THREADS: usize = 2;

/// Each kind of work has its own queue, so that lagging watchers don't delay synced ones.
#[derive(Debug)]
pub(super) struct Readers {
    pub(super) prev_kvs: Queue,
    pub(super) large_frames: Queue,
    /// For watchers that have almost caught up. Their stream waits for these reads.
    pub(super) recent_history: Queue,
    pub(super) history: Queue,
}

impl Default for Readers {
    fn default() -> Self {
        let queue = || Queue(Arc::new(Semaphore::new(THREADS)));
        Self { prev_kvs: queue(), large_frames: queue(), recent_history: queue(), history: queue() }
    }
}

/// Work that goes on whether it is polled or not, until it is dropped.
pub(super) type Task<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + Sync>>;

/// Serves streams in the order of their arrival.
#[derive(Debug)]
pub(super) struct Queue(Arc<Semaphore>);

impl Queue {
    pub(super) fn run<T: Send + 'static>(&self, work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Task<T> {
        self.run_unless(|| None, work)
    }

    /// Needs no thread if `done` has the result by the caller's turn, because an earlier stream has done the work.
    pub(super) fn run_unless<T: Send + 'static>(
        &self,
        done: impl FnOnce() -> Option<T> + Send + 'static,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Task<T> {
        let permits = Arc::clone(&self.0);
        // A connection stops polling a stream whose client doesn't read. The task frees the permit nevertheless.
        let task = tokio::spawn(async move {
            // The semaphore is never closed. If it were, the work would merely exceed the concurrency limit.
            let permit = permits.acquire_owned().await.ok();
            if let Some(result) = done() {
                return Ok(result);
            }
            let running = threads::spawn_blocking(move || {
                // The work outlasts a cancelled stream.
                let _permit = permit;
                work()
            });
            running.await.map_err(Error::Task)?
        });
        let task = AbortOnDropHandle::new(task);
        Box::pin(async { task.await.map_err(Error::Task)? })
    }
}
