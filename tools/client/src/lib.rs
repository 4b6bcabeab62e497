//! The client of etcd's API that `etcdctl` and its console share.
//!
//! - [`Client`] makes each [`call`] over a [`connection`], with the flags in [`globals`] and the user's [`Credentials`].
//! - Streams that survive a broken connection: [`watch_stream`], and [`Renewals`] for leases.
//! - [`output`], [`log`] and [`go`] print as etcd's tools do. [`key_range`]: the keys that a command applies to.
//! - [`Error`]: why a call has failed. [`failure`]: the message and exit code of a command.
//!
//! This crate is internal to Quorate's binaries.

mod call;
mod client;
mod connection;
mod credentials;
mod error;
pub mod failure;
pub mod globals;
pub mod go;
pub mod key_range;
pub mod log;
pub mod output;
mod renewals;
pub mod watch_stream;

pub use call::metadata::CallMetadata;
pub use call::unary::Call;
pub use client::{AuthorizedChannel, Client};
pub use connection::dial::Endpoint;
pub use connection::discover::endpoints as discover_endpoints;
pub use connection::fetch::fetch;
pub use credentials::{Credentials, ask_password, complete_user, typed_password};
pub use error::Error;
pub use renewals::{Renewals, keep_alive};
