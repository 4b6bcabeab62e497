//! Reads the state of a cluster from its members: [`ask`] makes the calls, [`etcd`] has the responses, [`auth`] the users and roles.

pub mod ask;
pub mod auth;
pub mod etcd;
