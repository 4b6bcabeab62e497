//! Reads command lines by the rules of etcd's tools, for both programs.
//!
//! clap has the definitions, the help texts and the types. [`Line::read`] finds the command and its flags like the Go
//! libraries that etcd's tools use. [`Mistake`] has the error texts of these libraries. Commands check their own
//! arguments. An error from the definition is printed with the command's usage, an error from the command without it.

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
