//! A simulated machine: a single-threaded tokio runtime for one process. It runs only when stepped, and a step takes no
//! simulated time.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;

use tokio::runtime::{Builder, Runtime};

use crate::Time;
use crate::environment::kernel;

/// A machine whose main future returns a `T`. Dropping it cancels all tasks at once, like SIGKILL.
pub struct Machine<T> {
    runtime: Runtime,
    /// `None` once it has completed.
    main_future: Option<Pin<Box<dyn Future<Output = T>>>>,
}

/// State of a machine that has no runnable task.
pub enum Idle<T> {
    /// Time of the next timer, if there is one.
    Until(Option<Time>),
    /// The main future has completed.
    Exited(T),
}

impl<T> Machine<T> {
    /// Returns a machine that starts with the first call of [`run`](Self::run).
    pub fn new(main_future: impl Future<Output = T> + 'static) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self { runtime, main_future: Some(Box::pin(main_future)) })
    }

    /// Runs until no task is runnable at the current simulated time.
    pub fn run(&mut self) -> Idle<T> {
        let main_future = &mut self.main_future;
        self.runtime.block_on(poll_fn(|context| {
            if let Poll::Ready(next) = kernel::poll_idle(context) {
                return Poll::Ready(Idle::Until(next));
            }
            let Some(running) = main_future else { return Poll::Pending };
            match running.as_mut().poll(context) {
                Poll::Ready(output) => {
                    *main_future = None;
                    Poll::Ready(Idle::Exited(output))
                }
                Poll::Pending => Poll::Pending,
            }
        }))
    }

    /// Returns the number of live tasks.
    pub fn tasks(&self) -> usize {
        self.runtime.metrics().num_alive_tasks()
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.runtime.spawn(task));
    }
}

impl<T> Drop for Machine<T> {
    fn drop(&mut self) {
        // Some destructors need the runtime context.
        let _inside = self.runtime.enter();
        self.main_future = None;
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn idle_machine_reports_next_timer_and_resumes_at_it() {
        let simulated = thread::spawn(|| {
            kernel::simulate(1);
            let started_at = Instant::now();
            let main_future = async move {
                tokio::spawn(tokio::time::sleep(Duration::from_secs(3))).await.unwrap();
                started_at.elapsed()
            };
            let mut machine = Machine::new(main_future).unwrap();
            let elapsed = loop {
                match machine.run() {
                    // tokio also wakes up before the deadline, to advance its timer wheel.
                    Idle::Until(Some(next)) => {
                        assert!(matches!(machine.run(), Idle::Until(Some(same)) if same == next));
                        kernel::set_time(next);
                    }
                    Idle::Until(None) => panic!("a timer must be pending"),
                    Idle::Exited(elapsed) => break elapsed,
                }
            };
            assert_eq!(elapsed, Duration::from_secs(3));
            assert!(matches!(machine.run(), Idle::Until(None)));
        });
        simulated.join().unwrap();
    }
}
