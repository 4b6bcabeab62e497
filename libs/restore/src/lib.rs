//! Writes data directories for the members of a new cluster, from a snapshot and the changes recorded after it.
//!
//! A directory can have etcd's format (`member/snap/db`, a WAL of one segment, a `.snap` file), so that both etcd and
//! Quorate start on it. In Quorate's own format, the data is written only once.
//!
//! - [`Cluster`]: the new members and their ids, validated as etcd does at bootstrap.
//! - [`database`]: copies the keys, appends the changes and writes the new membership.
//! - [`store`]: Quorate's own format.
//! - [`TargetDirs`]: locks the directories against other restores, and cleans up after an interrupted one.
//! - [`Staging`]: the directory while it is being written. It is renamed into place once complete.
//! - [`repair`]: copies an existing member to a new data directory, for `etcdutl repair`.
//! - [`unnamed`]: snapshot files while they are being written.
//!
//! This crate is internal to Quorate's binaries.

mod cluster;
pub mod database;
mod dir;
mod error;
mod etcd_wal;
mod initial;
mod leases;
mod leftovers;
pub mod peer_url;
pub mod repair;
mod staging;
pub mod store;
mod target_dirs;
pub mod unnamed;

pub use cluster::{Cluster, Member};
pub use dir::sync_parent;
pub use error::Error;
pub use leftovers::Leftovers;
pub use staging::{Format, Staging};
pub use target_dirs::TargetDirs;
