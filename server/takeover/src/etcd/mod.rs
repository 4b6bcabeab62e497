//! Reads etcd's data directory.
//!
//! - [`database`]: keys, leases, users and alarms, as of the consistent index. Since 3.6, also the members.
//! - [`wal`]: the hard state and the Raft log.
//! - [`snap`], [`v2_store`]: the v2 store, from which 3.4 and 3.5 take the members. Their database may list others.
//! - [`replay`], [`cluster`]: follow the members and the v2 store through the log, and convert its entries.

pub mod cluster;
pub(crate) mod database;
mod dir;
mod release;
pub mod replay;
pub(crate) mod snap;
pub mod v2_store;
mod wal;

pub use cluster::{Cluster, Member};
pub use database::members_in;
pub use dir::EtcdDir;
pub use release::Release;
pub use v2_store::V2Key;
