//! The HTTP server: listeners for clients, for other members and for metrics. gRPC runs over HTTP/2.
//!
//! - `listener` accepts connections on a `socket`. `secured` performs the TLS handshake, and `names` compares a member's
//!   certificate with its address.
//! - `client` serves the client port, `gateway` the same calls as JSON, and `peer` the calls of other members.
//! - `admin` serves health, metrics and version. `kind` tells which requests are gRPC calls.
//! - `opening` ends connections whose clients send no request.
//! - `unread` (HTTP/2) and `linger` (HTTP/1.1) read the rest of a request that was answered early.
//! - `waiting` answers for a member that can't start yet.
//! - `timeout` parses the timeout that a client sets. `turns` lets other connections proceed while a large answer is sent.
//! - `status` is the only table from our errors to gRPC codes and etcd's texts.

pub mod admin;
pub mod client;
pub mod gateway;
pub mod kind;
pub mod listener;
pub mod peer;
pub mod status;
mod timeout;
mod turns;
pub mod waiting;

#[doc(hidden)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "only tests call it, also those of other crates")]
pub mod testing;
