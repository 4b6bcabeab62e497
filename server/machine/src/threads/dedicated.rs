//! A dedicated thread that owns a value and runs closures on it, so that slow calls don't block the async runtime.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::simulated::{is_simulated, simulate_latency};

type Work<T> = Box<dyn FnOnce(&mut T) + Send>;

/// Handle to a thread that owns a `T`. Dropping it waits for the running closure, then drops the value.
pub struct DedicatedThread<T>(Executor<T>);

enum Executor<T> {
    Thread(Thread<T>),
    /// In simulation, closures run on the calling task. The mutex is never contended.
    Inline(Mutex<T>),
}

struct Thread<T> {
    name: &'static str,
    /// Holds one closure at a time, because the caller awaits each result. `None` only during drop.
    work: Option<mpsc::SyncSender<Work<T>>>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> DedicatedThread<T> {
    pub fn start(name: &'static str, value: T) -> io::Result<Self> {
        let executor = if is_simulated() {
            Executor::Inline(Mutex::new(value))
        } else {
            Executor::Thread(Thread::start(name, value)?)
        };
        Ok(Self(executor))
    }

    pub async fn run<R: Send + 'static>(&mut self, work: impl FnOnce(&mut T) -> R + Send + 'static) -> io::Result<R> {
        match &mut self.0 {
            Executor::Thread(thread) => thread.run(work).await,
            Executor::Inline(value) => {
                simulate_latency().await;
                Ok(work(value.get_mut()))
            }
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
        Ok(Self { name, work: Some(work), thread: Some(thread) })
    }

    async fn run<R: Send + 'static>(&mut self, work: impl FnOnce(&mut T) -> R + Send + 'static) -> io::Result<R> {
        let (result, done) = oneshot::channel();
        let work = move |value: &mut T| {
            // The receiver is dropped early only if the caller is cancelled.
            let _ = result.send(work(value));
        };
        let name = self.name;
        let exited = || io::Error::other(format!("the thread {name} has exited"));
        self.work.as_ref().and_then(|sender| sender.try_send(Box::new(work)).ok()).ok_or_else(exited)?;
        done.await.map_err(|_| exited())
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
}
