//! The plugin `kubectl quorate`. It shows clusters, and makes changes that take more than an edit of the resource.
//!
//! - [`arguments`]: the command line. [`access`]: the connection to the API server. [`command`]: the commands, one in each file.
//! - [`observe`]: reads everything that `status` shows. [`mod@report`]: turns that into a report, which [`report::text`] prints. Both parts
//!   of `report` are pure.
//! - [`exec`]: runs commands in a member's pod. [`member_url`]: the address and the certificates for that. [`merge`]: sorts the lines of
//!   several logs by time. [`redact`]: removes secrets from what users publish. [`tunnel`]: connects this machine with members.
//!   [`as_root`]: uses such tunnels with the certificate of the user `root`.
//!
//! This crate is internal to Quorate's binaries.

pub mod access;
pub mod arguments;
pub mod as_root;
pub mod command;
pub mod error;
pub mod exec;
pub mod member_url;
pub mod merge;
pub mod observe;
pub mod redact;
pub mod report;
pub mod tunnel;

pub use error::Error;
