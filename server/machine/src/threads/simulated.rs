//! The thread-local switch for deterministic simulation.

use std::cell::Cell;
use std::time::Duration;

/// Returns the simulated duration of the next blocking call.
pub type Effort = fn() -> Duration;

thread_local! {
    static EFFORT: Cell<Option<Effort>> = const { Cell::new(None) };
}

/// Enables simulation: from now on, blocking work runs as tasks on this thread. Call it before starting a member.
pub fn simulate(effort: Effort) {
    EFFORT.set(Some(effort));
}

pub(crate) fn is_simulated() -> bool {
    EFFORT.get().is_some()
}

/// Sleeps for the simulated duration of one blocking call.
pub(super) async fn take_time() {
    if let Some(effort) = EFFORT.get() {
        tokio::time::sleep(effort()).await;
    }
}
