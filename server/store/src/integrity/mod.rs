//! Detects corrupt files, and data that differs between members.

pub(crate) mod damage;
pub(crate) mod scrub;
pub(crate) mod sums;
pub(crate) mod terms;
