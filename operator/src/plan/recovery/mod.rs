//! Gives a cluster data from elsewhere: from surviving members, old volumes, a backup or another etcd.

pub mod adopt;
pub mod advice;
pub mod migrate;
pub mod recover;
pub mod restore;
pub mod restore_request;
pub mod revive;
