//! Tests `quorate-backup`.

pub(crate) mod buckets;
pub(crate) mod cli;
pub(crate) mod mirror;
pub(crate) mod workload_identity;
