//! The recorder watches a cluster, and stores everything that is written to it as [`crate::changes`].
//!
//! - [`Recorder`]: receives changes and stores them every few seconds. [`watch`]: a watch on one member. [`outbox`]:
//!   chunks that wait for the store.
//! - [`begin`]: finds the revision at which to continue after a start. [`Status`]: the progress. [`serve`]: publishes
//!   it over HTTP.

mod backoff;
mod begin;
mod error;
mod outbox;
mod recorder;
pub mod serve;
mod status;
mod watch;

pub use error::Error;
pub use recorder::{Recorder, Settings};
pub use status::{Board, Gap, RecordedTo, Status};
pub use watch::cluster_id;
