//! The commands that use the store of a cluster's [`schedule`].

pub mod list;
pub mod restore;
mod schedule;
pub mod take;
