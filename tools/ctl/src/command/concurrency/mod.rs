//! Locks and elections, with the method of etcd's client package `concurrency`: each contender for a name has a key
//! below it, with a lease. The oldest key wins.

mod contender;
mod leaders;
mod session;
mod signals;

pub(super) use contender::{Contender, LOST};
pub(super) use leaders::Leaders;
pub(super) use session::Session;
pub(super) use signals::Signals;
