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
    program: Option<Pin<Box<dyn Future<Output = T>>>>,
}

/// State of a machine that has no runnable task.
pub enum Idle<T> {
    /// Time of the next timer, if there is one.
    Until(Option<Time>),
    /// The main future has completed.
    Ended(T),
}

impl<T> Machine<T> {
    /// Returns a machine that starts with the first call of [`run`](Self::run).
    pub fn new(program: impl Future<Output = T> + 'static) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self { runtime, program: Some(Box::pin(program)) })
    }

    /// Runs until no task is runnable at the current simulated time.
    pub fn run(&mut self) -> Idle<T> {
        let program = &mut self.program;
        self.runtime.block_on(poll_fn(|context| {
            if let Poll::Ready(next) = kernel::poll_idle(context) {
                return Poll::Ready(Idle::Until(next));
            }
            let Some(running) = program else { return Poll::Pending };
            match running.as_mut().poll(context) {
                Poll::Ready(ended) => {
                    *program = None;
                    Poll::Ready(Idle::Ended(ended))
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
        self.program = None;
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
            let begun = Instant::now();
            let program = async move {
                tokio::spawn(tokio::time::sleep(Duration::from_secs(3))).await.unwrap();
                begun.elapsed()
            };
            let mut machine = Machine::new(program).unwrap();
            let passed = loop {
                match machine.run() {
                    // tokio also wakes up before the deadline, to advance its timer wheel.
                    Idle::Until(Some(next)) => {
                        assert!(matches!(machine.run(), Idle::Until(Some(same)) if same == next));
                        kernel::set_time(next);
                    }
                    Idle::Until(None) => panic!("a timer must be pending"),
                    Idle::Ended(passed) => break passed,
                }
            };
            assert_eq!(passed, Duration::from_secs(3));
            assert!(matches!(machine.run(), Idle::Until(None)));
        });
        simulated.join().unwrap();
    }
}
