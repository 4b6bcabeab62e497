//! Configuration of the server. Merges flags, environment variables and the configuration file into a [`Config`].
//!
//! - [`flag`]: the table that defines every flag, the flags of older releases, and the help text.
//! - [`source`]: reads the command line, the environment and the file.
//! - [`resolve`]: checks the values and fills in defaults. [`Command`] is the result, with a [`Notice`] for each warning.
//!
//! This crate is internal to Quorate's binaries.

mod audit;
mod command;
mod data_dir;
mod error;
mod feature_gate;
pub mod flag;
mod memory_budget;
mod notice;
mod resolve;
mod resolved;
mod sections;
mod source;
mod threads;
pub mod url;

pub use audit::AuditLog;
pub use command::{API_VERSION, Command, Output, Sources, VERSION};
pub use error::Error;
pub use feature_gate::{FeatureGates, Gate, Stage};
pub use flag::help::{COMMIT, git_sha, go_arch};
pub use notice::Notice;
pub use resolved::{
    AuthToken, AutoCompaction, Config, Discovery, DiscoveryV2, DiscoveryV3, InitialClusterState, Log, LogFormat,
    LogLevel, LogOutput, LogRotation, OnDataLoss, Tls, TlsVersion, Tracing,
};
pub use threads::threads;
pub use url::{Scheme, Url};
