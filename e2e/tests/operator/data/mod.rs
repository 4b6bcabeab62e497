//! Tests that the operator keeps, backs up and restores data.

pub(crate) mod admission;
pub(crate) mod backup;
pub(crate) mod claims;
pub(crate) mod comeback;
pub(crate) mod export;
pub(crate) mod migrate;
pub(crate) mod moves;
pub(crate) mod permissions;
