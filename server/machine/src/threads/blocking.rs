//! A `spawn_blocking` that also works in the simulator.

use tokio::task::JoinHandle;

use super::simulated::{is_simulated, simulate_latency};

/// Like [`tokio::task::spawn_blocking`], but in simulation runs `work` as a task after a simulated delay.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if !is_simulated() {
        return tokio::task::spawn_blocking(work);
    }
    tokio::spawn(async move {
        simulate_latency().await;
        work()
    })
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
