//! Quorate's server: an etcd-compatible key-value store, replicated by Raft. This crate is internal to Quorate's
//! binaries.
//!
//! [`subcommand`] selects the command, [`bootstrap`] prepares a first start, and [`recovery`] handles lost or corrupt
//! data. [`node`] starts and connects the crates that do the work:
//!
//! - [`quorate_api`] receives requests.
//! - [`quorate_consensus`] orders them, and confirms linearizable reads.
//! - [`quorate_wal`] keeps the Raft log on disk.
//! - [`quorate_store`] applies committed entries, and serves reads and watches.
//! - [`quorate_jobs`] runs background tasks.

pub mod bootstrap;
mod go_flags;
pub mod memory;
mod memory_budget;
mod memory_limit;
pub mod node;
pub mod open_files;
mod own_address;
pub mod recovery;
pub mod subcommand;
