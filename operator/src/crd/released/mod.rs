//! The resource structs of the releases up to 0.1.2, which are re-exported at their original paths.
//!
//! Programs build them with literals, so they never get another field. The operator doesn't use them.

pub(super) mod backup;
pub(super) mod bootstrap;
pub(super) mod cluster;
pub(super) mod member;
pub(super) mod pod;
pub(super) mod restore;
pub(super) mod schedule;
