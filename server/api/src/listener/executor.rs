//! Spawns the task of a connection, and those of its HTTP/2 streams.

use quorate_machine::threads;

#[derive(Debug, Clone, Copy)]
pub(super) enum Executor {
    /// Uses the worker threads under load.
    Client,
    /// Stays on the main thread, so that a peer's messages don't queue behind clients.
    Internal,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        match self {
            Self::Client => threads::spawn_movable(task),
            Self::Internal => drop(tokio::spawn(task)),
        }
    }
}
