//! Reads a cluster's state through the etcd API: [`ask`] sends the RPCs, [`etcd`] has the result types, and [`auth`]
//! reads users and roles.

pub mod ask;
pub mod auth;
pub mod etcd;
