//! Detects lost logs, diverged logs, and copies of a member.

pub(crate) mod acknowledged;
pub(crate) mod beats;
pub(crate) mod fork;
pub(crate) mod twin;
