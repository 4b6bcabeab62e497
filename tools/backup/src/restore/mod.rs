//! Restores data directories for new members, from a backup and its change log or from a running cluster.
//!
//! - [`select()`] selects the backup, and [`Replay`] streams the changes after it.
//! - [`NewMember`] holds the new member's flags and writes its data directory.
//! - [`snapshot`] downloads a snapshot.

mod select;
mod error;
mod data_dir;
mod replay;
pub mod snapshot;
mod space;

pub use select::{BackupSelector, SelectedBackup, TargetTime, choose};
pub use error::Error;
pub use data_dir::{NewMember, RestoreOutcome, LockedDataDir, refuse_authentication};
pub use replay::{ReplayBase, Replay, await_recorder, verify_replay};
