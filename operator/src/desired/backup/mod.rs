//! Objects that run `quorate-backup` ([`worker`]).
//!
//! - [`job`]: Jobs that take, delete or fetch a backup.
//! - [`follower`]: Deployments for continuous backup and migration.
//! - [`fetch`]: the container that seeds the bootstrap member from its [`origin`].
//! - [`rehearsal`]: the temporary cluster of a restore drill.

pub mod fetch;
pub mod follower;
pub mod job;
pub mod origin;
pub mod rehearsal;
pub mod worker;
