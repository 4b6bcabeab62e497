//! Tests with the data and the members of other releases, and of etcd.

pub(crate) mod downgrade;
pub(crate) mod earlier;
pub(crate) mod format;
pub(crate) mod takeover;
pub(crate) mod upgrade;
