//! Detects lost logs ([`acknowledged`]), diverged logs ([`fork`]), diverged stores ([`beats`]) and copies of a member ([`twin`]).
//! [`state::Integrity`] holds what these checks remember.

pub(crate) mod acknowledged;
pub(crate) mod beats;
pub(crate) mod fork;
pub(crate) mod state;
pub(crate) mod twin;
