//! Reads a cluster's state through the etcd API: [`probe`] sends the RPCs, [`etcd`] has the result types, and [`auth`]
//! reads users and roles. Without a client certificate, [`login`] gets an auth token; if that fails for lack of quorum,
//! [`scrape`] reads the members' metrics instead. [`takeover`] tells etcd from Quorate.

pub mod auth;
pub mod etcd;
pub mod login;
pub mod probe;
mod scrape;
pub mod takeover;
