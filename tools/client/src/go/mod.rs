//! Text formats of Go's standard library, which etcd's tools use for their output and flags.

mod duration;
mod system;

pub use duration::parse_duration;
pub use quorate_format::go_quote::{BadQuote, quote, unquote_prefix};
pub use quorate_format::go_size::format_size;
pub use quorate_format::go_value::{
    format_duration, parse_bool, parse_flag_int, parse_flag_uint, parse_int, parse_uint,
};
pub use system::{error_message, signal_name};
