//! Locks and elections, compatible with etcd's `concurrency` package: each waiter creates a leased key under the name's
//! prefix, and the lowest create revision wins.

mod contender;
mod leaders;
mod session;
mod signals;

pub(super) use contender::{Contender, LOST};
pub(super) use leaders::Leaders;
pub(super) use session::Session;
pub(super) use signals::Signals;
