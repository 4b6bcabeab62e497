//! Starts the clusters of a benchmark, and puts load on them.

pub(crate) mod clients;
pub(crate) mod counters;
pub(crate) mod figures;
pub(crate) mod fill;
pub(crate) mod interrupts;
pub(crate) mod metrics;
pub(crate) mod open_loop;
pub(crate) mod pair;
pub(crate) mod raw;
pub(crate) mod servers;
pub(crate) mod space;
mod ticker;
pub(crate) mod workload;
