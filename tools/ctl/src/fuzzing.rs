//! Exports parsers for the crate `fuzz`. Other crates must not use them.

pub use crate::{
    command::txn::{parse_compare, parse_operation},
    console::in_all_forms,
};
