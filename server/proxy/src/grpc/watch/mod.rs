//! The `Watch` service of the proxy. Identical watches of several clients are coalesced into one watch on a member.
//!
//! [`session`] is a client's stream, [`broadcast`] is a watch on a member with its subscribers, and [`hub`] assigns
//! watchers to broadcasts. A subscriber may lag the others because of its start revision or because its client reads
//! slowly. It then has a broadcast of its own until it has caught up. If a member fails, the broadcast resumes on
//! another member, after the last delivered event.

mod broadcast;
mod hub;
mod session;
mod subscriber;

pub use hub::Hub;
pub use session::Service;
