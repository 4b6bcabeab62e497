//! Tests that the operator keeps, backs up and restores data.

pub(crate) mod admission;
pub(crate) mod backup;
pub(crate) mod disaster;
pub(crate) mod edits;
pub(crate) mod join;
pub(crate) mod migrate;
mod overdue;
pub(crate) mod permissions;
mod placement;
pub(crate) mod pvc_deletion;
pub(crate) mod recreate;
pub(crate) mod relocation;
pub(crate) mod takeover;
pub(crate) mod timelines;
pub(crate) mod velero;
