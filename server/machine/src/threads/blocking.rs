//! A `spawn_blocking` that also works in the simulator.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinError, JoinHandle};

use super::simulated::{is_simulated, simulate_latency};

type Output = Box<dyn Any + Send>;

/// Like [`tokio::task::spawn_blocking`], but in simulation runs `work` as a task after a simulated delay.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    Task(spawn_boxed(Box::new(|| Box::new(work()))), PhantomData)
}

/// Runs the slow part of a `Drop`, such as deleting files, without blocking a runtime thread.
pub fn clean_up(work: impl FnOnce() + Send + 'static) {
    match Handle::try_current() {
        Ok(_) => drop(spawn_blocking(work)),
        Err(_) => work(),
    }
}

/// Threads for one kind of work, started on demand.
///
/// The allocators keep memory for each thread that has allocated much. A semaphore doesn't bound the number of those,
/// because tokio uses all its idle threads in turn.
pub struct BlockingPool(Option<Runtime>);

impl BlockingPool {
    pub fn new(max_threads: usize) -> Self {
        // Without an I/O driver, it can't fail.
        let build = || Builder::new_current_thread().max_blocking_threads(max_threads).build().ok();
        Self(if is_simulated() { None } else { build() })
    }

    pub fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
        Task(self.spawn_boxed(Box::new(|| Box::new(work()))), PhantomData)
    }

    fn spawn_boxed(&self, work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
        let Some(pool) = &self.0 else { return spawn_boxed(work) };
        let caller = Handle::current();
        pool.spawn_blocking(move || {
            // The pool's runtime would never poll a task that the work spawns.
            let _context = caller.enter();
            work()
        })
    }
}

impl Drop for BlockingPool {
    fn drop(&mut self) {
        if let Some(pool) = self.0.take() {
            pool.shutdown_background();
        }
    }
}

/// Isn't generic, because tokio would compile six kinds of task for each closure.
fn spawn_boxed(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
    if !is_simulated() {
        return tokio::task::spawn_blocking(work);
    }
    tokio::spawn(async move {
        simulate_latency().await;
        work()
    })
}

/// The result of [`spawn_blocking`]. As with a [`JoinHandle`], dropping it doesn't cancel the work.
pub struct Task<T>(JoinHandle<Output>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let downcast = |output: Output| *output.downcast().unwrap_or_else(|_| unreachable!("the work returns a T"));
        Pin::new(&mut self.0).poll(cx).map_ok(downcast)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use super::super::simulate;
    use super::*;

    #[tokio::test]
    async fn spawn_blocking_stays_on_current_thread_only_in_simulation() {
        let own = thread::current().id();
        let thread_id = || thread::current().id();
        assert_ne!(spawn_blocking(thread_id).await.unwrap(), own);
        simulate(|| Duration::from_millis(1));
        assert_eq!(spawn_blocking(thread_id).await.unwrap(), own);
    }
}
