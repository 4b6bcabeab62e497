//! Distributed locks (mutexes) and leader elections, compatible with etcd's `concurrency` package. Each client creates
//! a leased key under a shared prefix, and the key with the lowest create revision wins.

mod contender;
mod observer;
mod session;
mod signals;

pub(super) use contender::{Contender, SESSION_EXPIRED};
pub(super) use observer::ElectionObserver;
pub(super) use session::LeaseSession;
pub(super) use signals::Signals;
