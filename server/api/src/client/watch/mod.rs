//! The Watch service.
//!
//! - [`service`] opens a stream, and [`session`] serves it: it reads the client's requests, and returns the events for
//!   its watchers.
//! - [`responses`] creates the messages, and [`body`] encodes them.
//! - [`progress`] decides when to report progress, which [`reads`] of a watched prefix prompt.
//! - [`termination`] ends the stream when the member stops or has no leader.
//! - [`send_timer`] measures how long each message takes to send.
//!
//! [`quorate_store::watch`] decides which events a watcher receives.

mod body;
mod progress;
mod reads;
pub mod responses;
mod send_timer;
mod service;
mod session;
mod stall;
mod termination;

#[cfg(test)]
mod test_member;

pub(super) use body::stream_body;
pub use quorate_store::watch::CreateError;
pub use reads::Reads;
pub use service::{Admitted, Authorizer, HeaderFn, Options, Service, StreamContext};
