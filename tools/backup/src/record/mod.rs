//! The recorder watches a cluster, and stores everything that is written to it as [`crate::changes`].
//!
//! - [`Recorder`]: receives changes and stores them every few seconds. [`watch`]: a watch on one member. [`outbox`]:
//!   chunks that wait for the store.
//! - [`begin`]: finds the revision at which to continue after a start. [`Status`]: the progress. [`serve`]: publishes
//!   it over HTTP.

mod begin;
mod error;
mod outbox;
mod recorder;
pub mod serve;
mod status;
mod watch;

use std::time::Duration;

pub use error::Error;
use quorate_backoff::Backoff;
pub use recorder::{Recorder, Settings};
pub use status::{Board, Gap, RecordedTo, Status};
pub use watch::cluster_id;

/// Delays after the cluster or the store has failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
