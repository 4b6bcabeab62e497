//! Reads a cluster's state through the etcd API: [`probe`] sends the RPCs, [`etcd`] has the result types, and [`auth`]
//! reads users and roles.

pub mod auth;
pub mod etcd;
pub mod probe;
