//! The etcd client shared by `etcdctl` and its console.
//!
//! - [`Client`] sends RPCs over a [`connection`] and may [`retry`] them. [`globals`] and [`Credentials`] configure it.
//! - [`watch_stream`] and [`KeepAliveStream`]: watch and lease keepalive streams that reconnect.
//! - [`output`], [`log`] and [`go`] format output like etcd's tools. [`key_range`]: key ranges.
//! - [`usage`]: the space that keys use, by prefix. [`scan`]: reads a range in batches.
//! - [`Error`]: RPC errors. [`failure`]: a command's error message and exit code.
//!
//! This crate is internal to Quorate's binaries.

mod client;
mod connection;
mod credentials;
mod error;
pub mod failure;
pub mod globals;
pub mod go;
mod keepalive;
pub mod key_range;
pub mod log;
pub mod output;
mod retry;
pub mod rules;
pub mod scan;
mod size;
pub mod usage;
pub mod watch_stream;

pub use client::Client;
pub use connection::dial::{Endpoint, scrape_metrics};
pub use connection::discover::endpoints as discover_endpoints;
pub use credentials::{Credentials, complete_user, prompt_password, trim_password};
pub use error::Error;
pub use keepalive::{KeepAliveStream, keep_alive};
pub use quorate_rpc::Call;
pub use size::parse_size;
