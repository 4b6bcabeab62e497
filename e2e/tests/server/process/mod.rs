//! Tests what a member's process reports, and its memory.

pub(crate) mod debugging;
pub(crate) mod memory;
pub(crate) mod systemd;
pub(crate) mod traces;
