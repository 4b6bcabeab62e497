//! The servers of the client, peer and metrics ports. This crate is internal to Quorate's binaries.
//!
//! - [`listener`] accepts connections, and [`headers`] detects which requests are gRPC calls.
//! - [`client`] serves etcd's gRPC API, and [`gateway`] the same calls as JSON.
//! - [`memory`] bounds what the requests and responses of both take.
//! - [`peer`] serves the other members.
//! - [`admin`] serves health, metrics and version.
//! - [`waiting`] serves requests while the member can't start yet.
//! - [`status`] is the only mapping from our errors to gRPC codes and etcd's messages.

pub mod admin;
pub mod client;
mod coop;
pub mod gateway;
pub mod headers;
pub mod listener;
pub mod memory;
pub mod peer;
pub mod status;
mod timeout;
pub mod waiting;

#[doc(hidden)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "only tests call it, also those of other crates")]
pub mod testing;
