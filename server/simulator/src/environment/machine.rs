//! A simulated machine. It runs one program, with tasks and timers as on a real machine, but only when it is told to, and in no time.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;

use tokio::runtime::{Builder, Runtime};

use crate::Time;
use crate::environment::kernel;

/// A machine whose program returns a `T`. Dropping it ends the program and all of its tasks at once, as a kill does.
pub struct Machine<T> {
    runtime: Runtime,
    /// `None` after its end.
    program: Option<Pin<Box<dyn Future<Output = T>>>>,
}

/// State of a machine that can't continue for the moment.
pub enum Idle<T> {
    /// Time of the next timer, if there is one.
    Until(Option<Time>),
    /// The program has ended.
    Ended(T),
}

impl<T> Machine<T> {
    /// Returns a machine that starts with the first call of [`run`](Self::run).
    pub fn new(program: impl Future<Output = T> + 'static) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self { runtime, program: Some(Box::pin(program)) })
    }

    /// Runs everything that can continue at this time.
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

    /// Returns the number of tasks that have not ended.
    pub fn tasks(&self) -> usize {
        self.runtime.metrics().num_alive_tasks()
    }

    /// Adds a task to the program.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.runtime.spawn(task));
    }
}

impl<T> Drop for Machine<T> {
    fn drop(&mut self) {
        // Some parts of the program use the runtime when they are dropped.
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
    fn a_machine_returns_when_it_would_wait_and_continues_at_that_time() {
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
                    // tokio also wakes up before that time, to sort its timers.
                    Idle::Until(Some(next)) => {
                        assert!(matches!(machine.run(), Idle::Until(Some(same)) if same == next));
                        kernel::set_time(next);
                    }
                    Idle::Until(None) => panic!("the program waits for a time"),
                    Idle::Ended(passed) => break passed,
                }
            };
            assert_eq!(passed, Duration::from_secs(3));
            assert!(matches!(machine.run(), Idle::Until(None)));
        });
        simulated.join().unwrap();
    }
}
