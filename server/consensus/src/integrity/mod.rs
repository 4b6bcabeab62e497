//! Detects lost Raft log entries ([`acknowledged`]), split brain ([`fork`]) and diverged stores ([`heartbeat_state`]).
//! [`state::Integrity`] holds the state of these checks.

pub(crate) mod acknowledged;
pub(crate) mod fork;
mod growth_delay;
pub(crate) mod heartbeat_state;
pub(crate) mod state;
