//! cobra-compatible command-line parsing for etcdctl and etcdutl.
//!
//! clap provides the definitions, help and value types. [`CommandLine::read`] resolves commands and flags as cobra and
//! pflag do, and [`UsageError`] reproduces their error messages. Commands validate their own positional arguments.
//! Parser errors are printed with the usage; a command's own errors are not.

mod definition;
mod find;
mod flag_parser;
mod help;
mod line;
mod usage_error;

pub use definition::define;
pub use find::depth;
pub use help::Help;
pub use line::{CommandLine, ParseOutcome};
pub use usage_error::UsageError;
