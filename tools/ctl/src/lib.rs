//! The command-line tools `etcdctl` and `etcdutl`.
//!
//! - [`command`]: the commands of etcdctl. They call the cluster and print its responses through [`quorate_client`].
//! - [`utl`]: the commands of etcdutl, which work on files.
//! - [`command_line`], [`environment`], [`completion`]: arguments, variables and shell completion.
//!
//! This crate is internal to Quorate's binaries.

pub mod command;
pub mod command_line;
pub mod completion;
pub mod environment;
pub mod utl;
mod version;

pub use quorate_tls::disable_nss_modules;
