//! Objects that run `quorate-backup` ([`worker`]).
//!
//! - [`job`]: Jobs that take, delete or fetch a backup, or bring a prefix back.
//! - [`deployment`]: Deployments for continuous backup and migration.
//! - [`fetch`]: the container that seeds the bootstrap member from its [`origin`].
//! - [`drill`]: the temporary cluster of a restore drill.

pub mod deployment;
pub mod drill;
pub mod fetch;
pub mod job;
pub mod origin;
pub mod worker;
