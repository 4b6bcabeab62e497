//! Locks and elections, compatible with etcd's `concurrency` package: each waiter creates a leased key under the name's
//! prefix, and the lowest create revision wins.

mod contender;
mod observer;
mod session;
mod signals;

pub(super) use contender::{Contender, SESSION_EXPIRED};
pub(super) use observer::ElectionObserver;
pub(super) use session::LeaseSession;
pub(super) use signals::Signals;
