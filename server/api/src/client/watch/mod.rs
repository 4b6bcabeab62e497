//! The Watch service.
//!
//! - [`service`] opens a stream, and [`session`] serves it: it reads the client's requests, and returns the events for its
//!   watchers.
//! - [`reply`] creates the messages.
//! - [`ending`] ends the stream when the member stops or has no leader.
//! - [`pace`] measures how long each message takes to send.
//!
//! [`quorate_store::watch`] decides which events a watcher receives.

mod ending;
mod pace;
mod reply;
mod service;
mod session;

#[cfg(test)]
mod test_member;

pub use reply::pieces;
pub use service::{Access, Caller, Header, Options, Service};
