//! Configuration of the server. Merges flags, environment variables and the configuration file into a [`Config`], which
//! the rest of the server uses.
//!
//! One table ([`table`]) defines every flag. The command line ([`args`]), the environment ([`env`]), the file
//! ([`file`], parsed by [`yaml`]) and the help text ([`help`]) all use it. Then `legacy` maps the flags of older releases,
//! `resolve` checks the values and fills in defaults, and `unbuilt` refuses features that this server doesn't support yet.

mod command;
mod error;
mod feature_gate;
pub mod flag;
mod notice;
mod resolve;
mod resolved;
mod sections;
mod source;
mod threads;
pub mod url;

pub use command::{API_VERSION, Command, Output, Sources};
pub use error::Error;
pub use feature_gate::{FeatureGates, Gate, Stage};
pub use flag::help::{COMMIT, git_sha, go_arch};
pub use notice::Notice;
pub use resolved::{
    AuthToken, AutoCompaction, Config, Discovery, DiscoveryKeys, DiscoveryUrl, InitialClusterState, Log, LogFormat,
    LogLevel, LogOutput, LogRotation, OnDataLoss, Tls, TlsVersion, Tracing,
};
pub use threads::threads;
pub use url::{Scheme, Url};
