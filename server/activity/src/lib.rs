//! What clients do. The API describes each request as a [`Call`], and passes it to these modules:
//!
//! - [`rate`] refuses requests above a user's limit, and [`open`] its watchers and connections.
//! - [`audit`] records requests, and [`slow`] logs the slow ones.
//! - [`top`] sums up the load, and [`holders`] remembers who renews each lease.
//!
//! This crate is internal to Quorate's binaries.

pub mod audit;
mod call;
pub mod holders;
pub mod open;
pub mod rate;
pub mod slow;
pub mod top;

pub use call::{Access, Call, Client, KeyRange, Kind, Outcome};
