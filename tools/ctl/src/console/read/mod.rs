//! Reads what the pages show. Everything is read in parts, so that a page costs little however many keys there are.
//!
//! - [`Cluster`]: makes the calls. [`listing`]: splits keys at `/`. [`versions`]: the history of a key.
//! - [`members`]: asks all members for their state, and keeps the answers of the last minutes. [`gauges`]: reads their
//!   metrics.
//! - [`rights`]: says what a user may do. [`accounts`]: users and roles.
//! - [`leases`], [`locks`]: leases with their keys, and the contenders for locks.
//! - [`mod@several`]: makes many calls, a few at a time.

pub(super) mod accounts;
mod cluster;
pub(super) mod gauges;
pub(super) mod leases;
pub(super) mod listing;
pub(super) mod locks;
pub(super) mod members;
pub(super) mod rights;
mod several;
pub(super) mod versions;

pub(super) use cluster::Cluster;
pub(super) use listing::Listing;
