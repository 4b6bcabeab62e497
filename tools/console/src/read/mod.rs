//! Fetches the data for pages. Reads are paginated, so a page stays cheap however many keys exist.
//!
//! - [`Cluster`]: the shared client. [`listing`]: splits keys at `/`. [`versions`]: the history of a key.
//! - [`deletion`]: finds the revision before a deletion.
//! - [`members`]: polls member status and keeps recent samples. [`metrics`]: scrapes their metrics.
//! - [`permissions`]: evaluates permissions. [`accounts`]: users and roles.
//! - [`leases`], [`locks`]: leases with their keys, and the contenders for locks. [`holders`]: their clients.
//! - [`concurrent`]: runs RPCs with bounded concurrency.

pub(crate) mod accounts;
mod cluster;
mod concurrent;
pub(crate) mod deletion;
pub(crate) mod holders;
pub(crate) mod leases;
pub(crate) mod listing;
pub(crate) mod locks;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod permissions;
pub(crate) mod versions;

pub(crate) use cluster::Cluster;
pub(crate) use listing::Listing;
