//! Reads the state of a cluster from its members.

pub mod ask;
pub mod auth;
pub mod etcd;
