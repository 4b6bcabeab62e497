//! Runs blocking I/O and long work off the async runtime, so that it doesn't delay clients and peers.
//!
//! - [`spawn_blocking`] runs one closure.
//! - [`feed()`] drains a blocking iterator into a channel.
//! - [`Keeper`] owns a value and runs closures on it.
//! - [`Worker`] runs a job in steps, with pauses in between.
//!
//! After [`simulate`], no threads are spawned. The work runs as tasks instead, so that the simulator controls all
//! scheduling.

mod blocking;
mod feed;
mod keeper;
mod simulated;
mod worker;

pub use blocking::spawn_blocking;
pub use feed::feed;
pub use keeper::Keeper;
pub use simulated::{Effort, simulate};
pub use worker::{Next, Worker};

pub(crate) use simulated::is_simulated;
