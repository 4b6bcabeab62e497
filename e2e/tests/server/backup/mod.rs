//! Tests `quorate-backup`.

pub(crate) mod access;
pub(crate) mod buckets;
pub(crate) mod cli;
pub(crate) mod disasters;
pub(crate) mod kube_apiserver;
pub(crate) mod latest;
pub(crate) mod leaks;
pub(crate) mod mirror;
pub(crate) mod policy;
pub(crate) mod rollback;
pub(crate) mod timelines;
pub(crate) mod undo;
mod undo_timelines;
pub(crate) mod workload_identity;
