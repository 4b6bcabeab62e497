//! A member's simulated environment: operating system, hardware, network and RocksDB.

pub(crate) mod database;
pub(crate) mod disk;
pub(crate) mod hardware;
pub(crate) mod host;
pub(crate) mod kernel;
pub(crate) mod machine;
pub(crate) mod network;
