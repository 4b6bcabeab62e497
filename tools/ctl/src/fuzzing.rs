//! Exports parsers for the crate `fuzz`. Other crates must not use them.

pub use quorate_console::in_all_forms;

pub use crate::command::kv::txn::{parse_compare, parse_operation};
