//! Flag values. They use the syntax of Go's `flag` package, so that this server accepts the same values as etcd.

pub use quorate_format::go_value::{
    Error, OUT_OF_RANGE, duration, format_nanoseconds, parse_bool, parse_duration, parse_flag_int as parse_int,
    parse_flag_uint as parse_uint, to_duration,
};

use crate::url::Url;

/// Value of a flag, parsed according to its [`Kind`](super::table::Kind).
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Bool(bool),
    Uint(u64),
    Int(i64),
    /// Nanoseconds. Signed, as in Go.
    Duration(i64),
    Text(String),
    List(Vec<String>),
    Urls(Vec<Url>),
}
