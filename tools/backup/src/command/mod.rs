//! The subcommands of `quorate-backup`. [`flags`] holds their shared flags.

pub mod copy;
pub mod export;
pub mod flags;
pub mod mirror;
pub mod prune;
pub mod record;
pub mod restore;
pub mod take;
pub mod verify;
