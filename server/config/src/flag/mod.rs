//! Server flags: the flag table, value parsing and help output.

pub(crate) mod help;
pub(crate) mod legacy;
pub(crate) mod table;
pub mod value;
