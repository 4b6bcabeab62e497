//! A dedicated thread that owns a value and runs closures on it, so that slow calls don't block the async runtime.

use std::io;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::blocking::spawn_blocking;
use super::simulated::{is_simulated, simulate_latency};

type Work<T> = Box<dyn FnOnce(&mut T) + Send>;

/// Handle to a thread that owns a `T`. Dropping it drops the value, after the running closure.
pub struct DedicatedThread<T: Send + 'static> {
    name: &'static str,
    executor: Executor<T>,
    /// Completes when the detached closure returns.
    detached: Option<oneshot::Receiver<()>>,
}

enum Executor<T> {
    Thread(Arc<Thread<T>>),
    /// In simulation, closures run on tasks. The mutex is never contended.
    Tasks(Arc<Mutex<T>>),
}

struct Thread<T> {
    /// Holds one closure at a time, because each call waits for the previous one. `None` only during drop.
    work: Option<mpsc::SyncSender<Work<T>>>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> DedicatedThread<T> {
    pub fn start(name: &'static str, value: T) -> io::Result<Self> {
        let executor = if is_simulated() {
            Executor::Tasks(Arc::new(Mutex::new(value)))
        } else {
            Executor::Thread(Arc::new(Thread::start(name, value)?))
        };
        Ok(Self { name, executor, detached: None })
    }

    pub async fn run<R: Send + 'static>(&mut self, work: impl FnOnce(&mut T) -> R + Send + 'static) -> io::Result<R> {
        self.wait_idle().await?;
        if let Executor::Tasks(value) = &self.executor {
            simulate_latency().await;
            return Ok(work(&mut value.lock()));
        }
        let done = self.send(work)?;
        done.await.map_err(|_| self.exited())
    }

    /// Like [`run`](Self::run), but returns once the thread has `work`. Its end wakes the runtime only if the next call
    /// is already waiting.
    pub async fn run_detached(&mut self, work: impl FnOnce(&mut T) + Send + 'static) -> io::Result<()> {
        self.wait_idle().await?;
        self.detached = Some(self.send(work)?);
        Ok(())
    }

    /// Waits until the detached closure, if any, has returned.
    pub async fn wait_idle(&mut self) -> io::Result<()> {
        let Some(done) = &mut self.detached else { return Ok(()) };
        let result = done.await;
        self.detached = None;
        result.map_err(|_| self.exited())
    }

    fn send<R: Send + 'static>(
        &self,
        work: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> io::Result<oneshot::Receiver<R>> {
        let (result, done) = oneshot::channel();
        let work: Work<T> = Box::new(move |value: &mut T| {
            // The receiver is dropped early only if the caller is cancelled.
            let _ = result.send(work(value));
        });
        match &self.executor {
            Executor::Thread(thread) => {
                thread.work.as_ref().and_then(|sender| sender.try_send(work).ok()).ok_or_else(|| self.exited())?;
            }
            Executor::Tasks(value) => {
                let value = value.clone();
                spawn_blocking(move || work(&mut value.lock()));
            }
        }
        Ok(done)
    }

    fn exited(&self) -> io::Error {
        io::Error::other(format!("the thread {} has exited", self.name))
    }
}

impl<T: Send + 'static> Drop for DedicatedThread<T> {
    fn drop(&mut self) {
        // A detached closure may be waiting for the disk, so joining the thread now would block the runtime.
        if let Executor::Thread(thread) = &self.executor
            && let Some(mut done) = self.detached.take()
            && done.try_recv() == Err(TryRecvError::Empty)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let thread = thread.clone();
            runtime.spawn(async move {
                // If the closure has panicked, that was already reported.
                let _ = done.await;
                drop(thread);
            });
        }
    }
}

impl<T: Send + 'static> Thread<T> {
    fn start(name: &'static str, mut value: T) -> io::Result<Self> {
        let (work, received) = mpsc::sync_channel::<Work<T>>(1);
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            for work in received {
                work(&mut value);
            }
        })?;
        Ok(Self { work: Some(work), thread: Some(thread) })
    }
}

impl<T> Drop for Thread<T> {
    fn drop(&mut self) {
        self.work = None;
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, that was already reported.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn closures_run_in_order_and_panic_returns_error() {
        let mut dedicated = DedicatedThread::start("kept", Vec::new()).unwrap();
        for number in 0..3 {
            dedicated.run(move |numbers| numbers.push(number)).await.unwrap();
        }
        assert_eq!(dedicated.run(|numbers| numbers.clone()).await.unwrap(), [0, 1, 2]);
        assert!(dedicated.run::<()>(|_| panic!("on purpose")).await.is_err());
        assert!(dedicated.run(|numbers| numbers.len()).await.is_err());
    }

    #[tokio::test]
    async fn detached_closures_finish_before_later_ones() {
        let mut dedicated = DedicatedThread::start("kept", Vec::new()).unwrap();
        for number in 0..3 {
            dedicated.run_detached(move |numbers| numbers.push(number)).await.unwrap();
        }
        assert_eq!(dedicated.run(|numbers| numbers.clone()).await.unwrap(), [0, 1, 2]);
    }

    #[tokio::test]
    async fn drop_does_not_block_on_detached_closure() {
        let (value, mut dropped) = oneshot::channel::<()>();
        let (resume, stalled) = mpsc::sync_channel::<()>(1);
        let mut dedicated = DedicatedThread::start("kept", value).unwrap();
        dedicated.run_detached(move |_| stalled.recv().unwrap()).await.unwrap();
        drop(dedicated);
        assert_eq!(dropped.try_recv(), Err(TryRecvError::Empty));
        resume.send(()).unwrap();
        assert!(dropped.await.is_err());
    }
}
