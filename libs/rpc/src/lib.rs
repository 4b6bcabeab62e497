//! Requests to one member, for `etcdctl`, the console, `quorate-backup` and the operator.
//!
//! A [`Connection`] logs in, and sends each [`Call`] once. It never retries, because only the caller knows whether a
//! write is safe to repeat. [`txn`] builds transactions, and [`metrics`] reads a member's metrics.
//!
//! This crate is internal to Quorate's binaries.

mod call;
mod connection;
pub mod metrics;
pub mod timeline;
pub mod txn;

pub use call::Call;
pub use connection::{Connection, Token, Transport, parse_token};
