//! Disaster recovery, restores and migration.
//!
//! - [`quorum_loss`]: recovers from permanent quorum loss, with the user's consent. [`advice`]: the status message until
//!   then.
//! - [`from_pvcs`]: bootstraps from a deleted cluster's PVCs.
//! - [`comparison`]: holds both back while the store has more.
//! - [`adopt`]: resumes after a restore from a Kubernetes backup.
//! - [`migrate`]: migrates from another etcd cluster. [`join`]: adopts a running cluster.
//! - [`restore`]: restores a backup in place. [`restore_request`]: the `EtcdRestore` that drives it.
//! - [`undo`]: brings one prefix back while the cluster serves.

pub mod adopt;
pub mod advice;
pub mod comparison;
pub mod from_pvcs;
pub mod join;
pub mod migrate;
pub mod quorum_loss;
pub mod restore;
pub mod restore_request;
pub mod undo;
