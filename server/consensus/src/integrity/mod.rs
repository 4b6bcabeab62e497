//! Detects lost Raft log entries ([`acknowledged`]), split brain ([`fork`]), diverged stores ([`beats`]) and duplicate
//! members ([`twin`]). [`state::Integrity`] holds the state of these checks.

pub(crate) mod acknowledged;
pub(crate) mod beats;
pub(crate) mod fork;
pub(crate) mod state;
pub(crate) mod twin;
