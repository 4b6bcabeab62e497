//! `quorate-backup` copies a cluster's data to an object store, and makes data directories from these copies.
//!
//! - [`program`]: parses the arguments, runs a command and returns the exit code. [`command`]: the commands and their
//!   flags. [`report`]: the result, printed as JSON. [`progress`]: log lines during transfers.
//! - [`mod@take`]: copies a member's snapshot to the store and verifies it. [`contents`]: hashes its keys, with the
//!   help of [`kept`].
//! - [`manifest`]: describes a backup. It is written last, so a backup without one is incomplete. [`layout`]: names of
//!   the objects.
//! - [`catalogue`]: lists and deletes backups. [`retention`]: decides which ones to keep.
//! - [`store`]: the object store or directory. [`seal`]: compression and encryption. [`carry`]: upload and download.
//! - [`changes`]: what was written to a cluster after a backup. [`record`]: the recorder, which stores it.
//! - [`restore`]: makes data directories. [`mirror`]: writes the changes of a running cluster to a copy of it.
//! - [`etcd`]: connects to the members of a cluster.
//!
//! This crate is internal to Quorate's binaries.

pub mod carry;
pub mod catalogue;
pub mod changes;
pub mod command;
pub mod contents;
pub mod etcd;
pub mod kept;
pub mod layout;
pub mod manifest;
pub mod mirror;
pub mod program;
pub mod progress;
pub mod record;
pub mod report;
pub mod restore;
pub mod retention;
pub mod seal;
pub mod store;
pub mod take;
