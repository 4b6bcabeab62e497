//! Changes of the members: their checks, their order and their log entries.

pub(crate) mod announce;
pub(crate) mod convert;
pub(crate) mod promotion;
mod reason;
pub(crate) mod reconfigure;
pub(crate) mod rejoin;
pub(crate) mod removal;
pub(crate) mod strict;
