//! `quorate-backup`: backup to an object store, restore, point-in-time recovery (PITR) and live migration.
//!
//! - [`cli`] and [`command`]: the CLI. [`report`]: its JSON result. [`progress`]: progress logging.
//! - [`mod@take`]: uploads and verifies a member's snapshot. [`contents`] and [`live_rows`] compute its KV hash.
//! - [`manifest`]: a backup's metadata, written last to commit it. [`layout`]: object names.
//! - [`catalogue`]: lists and deletes backups. [`pruning`]: applies the retention policy.
//! - [`store`]: object store access. [`codec`]: compression and encryption. [`transfer`]: upload and download.
//! - [`encryption`]: keeps plaintext out of an encrypted store.
//! - [`changes`]: the change log for PITR. [`record`]: the recorder that writes it.
//! - [`timeline`]: which history continues which.
//! - [`restore`]: creates data directories. [`mirror`]: replicates a running cluster to a copy of it.
//! - [`undo`]: reverts one prefix in a running cluster.
//! - [`etcd`]: connections to cluster members. [`pages`]: reads of large ranges.
//! - [`monitor`]: health, metrics and status over HTTP.
//!
//! This crate is internal to Quorate's binaries.

pub mod catalogue;
pub mod changes;
pub mod cli;
pub mod codec;
pub mod command;
pub mod contents;
pub mod encryption;
pub mod etcd;
pub mod layout;
pub mod live_rows;
pub mod manifest;
pub mod mirror;
pub mod monitor;
pub mod pages;
pub mod progress;
pub mod pruning;
pub mod record;
pub mod report;
pub mod restore;
pub mod store;
pub mod take;
pub mod timeline;
pub mod transfer;
pub mod undo;
