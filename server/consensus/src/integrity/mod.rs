//! Detects lost Raft log entries ([`acknowledged`]), split brain ([`fork`]), diverged stores ([`heartbeat_state`]) and
//! duplicate members ([`duplicate`]). [`state::Integrity`] holds the state of these checks.

pub(crate) mod acknowledged;
pub(crate) mod duplicate;
pub(crate) mod fork;
pub(crate) mod heartbeat_state;
pub(crate) mod state;
