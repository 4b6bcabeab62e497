//! Makes data directories for new members, from a backup and the changes after it, or from a running cluster.
//!
//! - [`choose`]: selects the backup for a time or revision. [`Replay`]: reads the changes after it, chunk by chunk.
//! - [`Folder`]: the flags for a data directory, and the steps that make it. [`snapshot`]: downloads a snapshot.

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
