//! Runs blocking I/O and long work off the async runtime, so that it doesn't delay clients and peers.
//!
//! - [`MemberRuntime`] is that runtime. It spreads the tasks of [`spawn_movable`] over more threads under load.
//! - [`spawn_blocking`] runs one closure, and a [`BlockingPool`] does so on its own threads.
//! - [`feed()`] drains a blocking iterator into a channel.
//! - [`DedicatedThread`] owns a value and runs closures on it.
//! - [`Worker`] runs a job in steps, with pauses in between.
//! - [`RuntimeChecks`] find such work on the runtime, in development builds.
//!
//! After [`simulate`], no threads are spawned. The work runs as tasks instead, so that the simulator controls all
//! scheduling.

mod blocking;
mod checks;
mod cpu_clock;
mod dedicated;
mod feed;
mod runtime;
mod send_and_sync;
mod simulated;
mod worker;

pub use blocking::{BlockingPool, Task, clean_up, spawn_blocking};
pub use checks::{RuntimeChecks, debug_assert_may_block};
pub use dedicated::DedicatedThread;
pub use feed::feed;
pub use runtime::{MemberRuntime, client_threads, plain_runtime, spawn_movable};
pub(crate) use simulated::is_simulated;
pub use simulated::{LatencyFn, simulate};
pub use worker::{NextStep, Worker};
