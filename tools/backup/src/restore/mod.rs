//! Restores data directories for new members, from a backup and its change log or from a running cluster.
//!
//! - [`choose`] selects the backup, and [`Replay`] streams the changes after it.
//! - [`LastVersions`] selects those that outlast the compaction after a revision bump.
//! - [`StateSelector`] adds the [`segments`] of changes, which may span several timelines.
//! - [`fork_check`] refuses to join them where a forced member had other writes.
//! - [`NewMember`] holds the new member's flags and writes its data directory.
//! - [`provenance`] recognizes a directory that the same command has written.
//! - [`access`] chooses the recorded users, roles and policy.
//! - [`auth`] keeps the restored data from locking out the new cluster's administrator.
//! - [`snapshot`] downloads a snapshot, and [`space`] checks that it fits.

pub mod access;
mod auth;
mod data_dir;
mod error;
mod fork_check;
mod last_versions;
mod provenance;
mod replay;
mod segments;
mod select;
pub mod snapshot;
pub mod space;
mod state;

pub use auth::AuthState;
pub use data_dir::{LockedDataDir, NewMember, RestoreOutcome};
pub use error::Error;
pub use last_versions::LastVersions;
pub use provenance::DataSource;
pub use replay::{LOST_LEASE_TTL_S, Replay, ReplayBase, await_recorder};
pub use segments::{ListedChanges, Segment};
pub use select::{BackupSelector, SelectedBackup, TargetTime, choose, find};
pub use state::{SelectedState, StateSelector, check_is_store};
