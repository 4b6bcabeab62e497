//! The thread-local switch for deterministic simulation.

use std::cell::Cell;
use std::time::Duration;

/// Returns the simulated duration of the next blocking call.
pub type LatencyFn = fn() -> Duration;

thread_local! {
    static LATENCY: Cell<Option<LatencyFn>> = const { Cell::new(None) };
}

/// Enables simulation: from now on, blocking work runs as tasks on this thread. Call it before starting a member.
pub fn simulate(latency: LatencyFn) {
    LATENCY.set(Some(latency));
}

pub(crate) fn is_simulated() -> bool {
    LATENCY.get().is_some()
}

/// Sleeps for the simulated duration of one blocking call.
pub(super) async fn simulate_latency() {
    if let Some(latency) = LATENCY.get() {
        tokio::time::sleep(latency()).await;
    }
}
