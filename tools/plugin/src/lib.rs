//! The `kubectl quorate` plugin, which inspects and operates etcd clusters.
//!
//! - [`arguments`]: the command line.
//! - [`kube_client`]: the Kubernetes client.
//! - [`command`]: one module per subcommand.
//! - [`observe`]: collects the data for `status`.
//! - [`mod@report`]: builds and renders the status report, without I/O.
//! - [`exec`], [`member_url`]: run etcdctl in a member's pod.
//! - [`tunnel`], [`as_root`]: run it locally through port-forwards, as the user `root`.
//! - [`merge`]: merges logs by timestamp.
//! - [`redact`]: removes secrets from support bundles.
//!
//! This crate is internal to Quorate's binaries.

pub mod arguments;
pub mod as_root;
pub mod command;
pub mod error;
pub mod exec;
pub mod kube_client;
pub mod member_url;
pub mod merge;
pub mod observe;
pub mod redact;
pub mod report;
pub mod tunnel;

pub use error::Error;
