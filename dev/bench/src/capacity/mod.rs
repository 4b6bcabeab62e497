//! Measures a store of many GiB: latency, memory, and the time of each kind of recovery.
//!
//! To save disk space, the cluster has one voter, and each step removes its files.

mod measure;

pub use measure::{Arguments, measure};
