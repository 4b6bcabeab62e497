//! The sections of an `EtcdCluster`'s spec.

pub mod auth;
pub mod bootstrap;
pub mod maintenance;
pub mod pod;
pub mod repair;
pub mod services;
pub mod settings;
pub mod storage;
pub mod takeover;
pub mod tls;
