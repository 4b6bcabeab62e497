//! The flags that the server knows, their values, and their help.

pub(crate) mod help;
pub(crate) mod legacy;
pub(crate) mod table;
pub mod value;
