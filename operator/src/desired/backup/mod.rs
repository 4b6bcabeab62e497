//! Objects that run `quorate-backup` ([`worker`]).
//!
//! - [`job`]: Jobs that take, delete or fetch a backup. [`follower`]: Deployments that record changes or mirror another etcd.
//! - [`fetch`]: the container that gets a first member's data from its [`origin`]. [`rehearsal`]: the cluster that tests a backup.

pub mod fetch;
pub mod follower;
pub mod job;
pub mod origin;
pub mod rehearsal;
pub mod worker;
