//! The subcommands of `quorate-backup`. [`flags`] holds their shared flags.

pub mod changes;
pub mod compare;
pub mod copy;
pub mod export;
pub mod flags;
pub mod list;
mod listing;
pub mod mirror;
pub mod prune;
pub mod record;
pub mod restore;
pub mod take;
pub mod undo;
pub mod verify;
