//! Converts a member's data directory in place: from etcd's format to Quorate's, and back.
//!
//! - [`etcd`]: reads a directory of etcd 3.4 to 3.7 as that release would. It changes nothing.
//! - [`Import`]: converts it at the server's first start. [`trial`] checks that no acknowledged write is lost.
//! - [`revert()`]: converts it back, for `etcdutl takeover revert`.
//! - [`commit`]: swaps the old files for the new ones, and resumes after a crash.
//! - [`snapshot`]: converts the Raft snapshots that the running members of a mixed cluster exchange.
//! - [`MixedState`]: what such a member keeps only for etcd.
//!
//! Members stop at different points of the Raft log, and each is converted alone. So a conversion keeps the term, the
//! vote and the position of every entry, committed or not, and appends none. To Raft, it is a restart.
//!
//! This crate is internal to Quorate's binaries.

mod commit;
mod error;
pub mod etcd;
mod files;
mod import;
mod layout;
mod legacy;
mod mixed_state;
mod revert;
mod segment;
pub mod snapshot;
mod space;
#[cfg(test)]
mod testing;
mod trial;

pub use commit::write_marker;
pub use error::Error;
pub use import::{Import, ImportOptions};
pub use layout::Layout;
pub use mixed_state::{FINALIZE_INTENT, MixedState, has_v2_keys};
pub use revert::{RevertOutcome, revert};
pub use space::Space;
