//! Restores data directories for new members, from a backup and its change log or from a running cluster.
//!
//! - [`choose()`] selects the backup, and [`Replay`] streams the changes after it.
//! - [`Folder`] holds the new member's flags and writes its data directory.
//! - [`snapshot`] downloads a snapshot.

mod choose;
mod error;
mod folder;
mod replay;
pub mod snapshot;
mod space;

pub use choose::{Choice, Chosen, When, choose};
pub use error::Error;
pub use folder::{Folder, Made, Prepared, refuse_authentication};
pub use replay::{Base, Replay, await_recorder, reach};
