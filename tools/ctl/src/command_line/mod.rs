//! cobra-compatible command-line parsing for etcdctl and etcdutl.
//!
//! clap provides the definitions, help and value types. [`Line::read`] resolves commands and flags as cobra and pflag
//! do, and [`Mistake`] reproduces their error messages. Commands validate their own positional arguments. Parser errors
//! are printed with the usage; a command's own errors are not.

mod definition;
mod find;
mod help;
mod line;
mod mistake;
mod words;

pub use definition::define;
pub use find::depth;
pub use help::Help;
pub use line::{Line, Read};
pub use mistake::Mistake;
