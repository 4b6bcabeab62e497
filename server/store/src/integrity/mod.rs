//! Detects corrupt files, and data that differs between members.

pub(crate) mod checksums;
pub(crate) mod corruption;
pub(crate) mod scrub;
pub(crate) mod terms;
