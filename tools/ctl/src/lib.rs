//! The command-line tools `etcdctl` and `etcdutl`.
//!
//! Each command of etcdctl has a file in `command/`, which parses the flags, makes the calls through `client/` and
//! prints the replies through `output/`. The flags that all of them take are in `globals`. The pages of `etcdctl console`
//! are in `console/`, and the commands of etcdutl, which work on files, in `utl/`.

pub mod command;
pub mod command_line;
pub mod completion;
pub mod environment;
pub mod utl;

#[doc(hidden)]
pub mod fuzzing;

pub use quorate_tls::look_up_without_libraries;
