//! The recorder: watches a cluster and archives every write in the change log ([`crate::changes`]) for point-in-time
//! recovery.
//!
//! - [`Recorder`] cuts a chunk every few seconds from the events of a [`watch`], and [`upload_queue`] uploads it.
//! - [`access`] records users, roles and the policy, which the watch doesn't deliver.
//! - [`base_backup`] reports a store without a backup.
//! - [`resume`] finds the revision at which to resume after a restart.
//! - [`crate::monitor`] exposes the [`Status`] over HTTP.

mod access;
mod base_backup;
mod error;
mod recorder;
mod resume;
mod status;
mod upload_queue;
mod watch;

use std::time::Duration;

pub use error::Error;
use quorate_backoff::Backoff;
pub use recorder::{Recorder, Settings};
pub use status::{Gap, RecordedTo, RecorderMonitor, Status};
pub use watch::cluster_id;

/// Exponential backoff after a cluster or object store error.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
