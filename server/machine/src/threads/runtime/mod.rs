//! The async runtime of a member: one main thread, and worker threads for clients while it is busy.
//!
//! tokio's multi-threaded scheduler wakes an idle thread whenever two tasks are ready. For a request that arrives
//! alone, that costs more than it gains. So all tasks start on the main thread. Raft and the peers stay there, and the
//! tasks of [`spawn_movable`] follow the [`load`].

mod load;
mod movable;

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use super::checks::mark_runtime_threads;
use load::Thresholds;
use movable::Scheduler;

/// Unset with one thread, in a proxy and in simulation.
static SCHEDULER: OnceLock<&'static Scheduler> = OnceLock::new();

pub struct MemberRuntime {
    main: Runtime,
    workers: Option<Runtime>,
}

impl MemberRuntime {
    /// Makes the calling thread the main thread. With one thread, there are no workers. Call it once in a process.
    pub fn new(threads: usize) -> io::Result<Self> {
        let main = build(Builder::new_current_thread())?;
        if threads == 1 {
            return Ok(Self { main, workers: None });
        }
        let mut workers = Builder::new_multi_thread();
        workers.worker_threads(threads);
        let workers = build(workers)?;
        let scheduler = Scheduler::new(main.handle().clone(), workers.handle().clone(), Thresholds::OF_THIS_BUILD)?;
        SCHEDULER.set(scheduler).map_err(|_| io::Error::other("this process already has a runtime"))?;
        Ok(Self { main, workers: Some(workers) })
    }

    /// Runs `future`, and then drops all tasks. Waits up to `timeout` for the blocking work of each runtime.
    pub fn run<T>(self, future: impl Future<Output = T>, timeout: Duration) -> T {
        let output = self.main.block_on(future);
        // The workers stop first. Their tasks may have timers of the main runtime, which panic after its shutdown.
        self.workers.into_iter().chain([self.main]).for_each(|runtime| runtime.shutdown_timeout(timeout));
        output
    }
}

/// Returns the runtime of a process that isn't a member, such as a proxy. Its tasks run on any of the threads.
pub fn plain_runtime(threads: usize) -> io::Result<Runtime> {
    let mut builder = if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    builder.worker_threads(threads);
    build(builder)
}

fn build(mut builder: Builder) -> io::Result<Runtime> {
    mark_runtime_threads(&mut builder);
    builder.enable_all().build()
}

/// Returns the number of threads that can serve clients at once.
pub fn client_threads() -> usize {
    SCHEDULER.get().map_or(1, |scheduler| scheduler.worker_count())
}

/// Spawns a task that serves a client. It runs on the main thread, and on the workers while there is enough work.
pub fn spawn_movable(task: impl Future<Output = ()> + Send + 'static) {
    match SCHEDULER.get() {
        Some(scheduler) => scheduler.spawn(Box::pin(task)),
        None => drop(tokio::spawn(task)),
    }
}
