//! Compares our etcdctl and etcdutl with etcd's.

pub(crate) mod auth;
pub(crate) mod bbolt;
pub(crate) mod check;
pub(crate) mod dump_logs;
pub(crate) mod etcdutl;
pub(crate) mod lock;
pub(crate) mod mirror;
pub(crate) mod old_client;
pub(crate) mod reconnect;
pub(crate) mod repair;
pub(crate) mod snapshot;
pub(crate) mod transcripts;
