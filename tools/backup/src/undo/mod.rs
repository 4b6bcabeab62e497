//! Reverts the keys of one prefix in a running cluster.
//!
//! 1. [`Past`] reads the keys before and after the mistake, from the MVCC history, or a backup and the change log.
//! 2. [`Plan`] compares them with the [`Cluster`]. [`Rules`] decides about each key, as in a three-way merge.
//! 3. [`apply`] writes the plan with compare-and-swap transactions.
//!
//! Only keys are held in memory. Values stay in a [`Spool`] file. No state outlives a run, so a rerun is safe.

mod cluster;
mod error;
mod mistake;
mod past;
mod plan;
mod spool;
mod write;

pub use cluster::Cluster;
pub use error::Error;
pub use mistake::Mistake;
pub use past::Past;
pub use plan::{Counts, Difference, Plan};
pub use quorate_undo::{Action, End, Rules};
pub use spool::Spool;
pub use write::apply;
