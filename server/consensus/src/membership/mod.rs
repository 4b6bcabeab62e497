//! Membership changes: validation, sequencing and Raft log encoding.

pub(crate) mod convert;
pub(crate) mod logging;
pub(crate) mod promotion;
mod reason;
pub(crate) mod reconfigure;
pub(crate) mod rejoin;
pub(crate) mod removal;
pub(crate) mod strict;
