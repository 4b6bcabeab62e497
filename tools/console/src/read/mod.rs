//! Reads what the pages show. Everything is read in parts, so that a page costs little however many keys there are.
//!
//! - [`Cluster`]: makes the calls. [`listing`]: splits keys at `/`. [`versions`]: the history of a key.
//! - [`members`]: asks all members for their state, and keeps the responses of the last minutes. [`gauges`]: reads their
//!   metrics.
//! - [`rights`]: says what a user may do. [`accounts`]: users and roles.
//! - [`leases`], [`locks`]: leases with their keys, and the contenders for locks.
//! - [`mod@several`]: makes many calls, a few at a time.

pub(crate) mod accounts;
mod cluster;
pub(crate) mod gauges;
pub(crate) mod leases;
pub(crate) mod listing;
pub(crate) mod locks;
pub(crate) mod members;
pub(crate) mod rights;
mod several;
pub(crate) mod versions;

pub(crate) use cluster::Cluster;
pub(crate) use listing::Listing;
