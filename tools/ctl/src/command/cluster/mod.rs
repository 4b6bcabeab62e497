//! Commands that administer members and clusters.

pub(crate) mod alarm;
pub(crate) mod defrag;
pub(crate) mod downgrade;
pub(crate) mod endpoint;
pub(crate) mod member;
pub(crate) mod move_leader;
pub(crate) mod snapshot;
pub(crate) mod takeover;
mod uncached;
