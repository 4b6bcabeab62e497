//! Objects that take, test and restore backups, or mirror another etcd.

pub mod fetch;
pub mod follower;
pub mod job;
pub mod origin;
pub mod rehearsal;
pub mod worker;
