//! Gives a cluster data from elsewhere.
//!
//! - [`recover`]: from a surviving member after a permanent loss of the quorum, if the user consents. [`advice`]: what users read until then.
//! - [`revive`]: from the PVCs of a deleted cluster. [`adopt`]: from a backup of Kubernetes. [`migrate`]: from another etcd.
//! - [`restore`]: from a backup, in place of a running cluster's data. [`restore_request`]: the `EtcdRestore` that asks for it.

pub mod adopt;
pub mod advice;
pub mod migrate;
pub mod recover;
pub mod restore;
pub mod restore_request;
pub mod revive;
