//! Runs the same random trial on etcd and on Quorate, and reports where Quorate does worse:
//! docs/internals/chaos.md.
//!
//! - [`trial`] describes a trial, and [`generator`] chooses one.
//! - [`run()`] runs it on one server: [`clients`] use a [`cluster`] under [`conditions`], while [`events`] happen.
//! - [`guarantees`] checks the history, and [`compare`] finds the differences between two [`Report`]s.
//! - [`Search`] repeats and reduces the trials that show one.

mod clients;
mod cluster;
mod compare;
mod conditions;
mod events;
mod generator;
mod guarantees;
mod membership;
mod report;
mod run;
mod search;
mod side_by_side;
mod trial;

pub use cluster::Cluster;
pub use conditions::NEARLY_FULL_FREE_BYTES;
pub use report::Report;
pub use run::{Timeouts, run};
pub use search::{Options, Search};
pub use side_by_side::SideBySide;
pub use trial::Trial;
