//! Tests upgrades, downgrades, and migration from etcd.

pub(crate) mod downgrade;
pub(crate) mod earlier;
pub(crate) mod format;
pub(crate) mod migration;
mod mixed;
pub(crate) mod takeover;
mod upgrade;
