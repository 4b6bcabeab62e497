//! Reads etcd's data directory.
//!
//! - [`database`]: keys, leases, users and alarms, as of the consistent index. Since 3.7, also the members.
//! - [`wal`]: the hard state and the Raft log.
//! - [`snap`], [`v2_store`]: the v2 store, and Raft's configuration up to 3.6. The database may list other members.
//! - [`replay`], [`cluster`]: follow the members and the v2 store through the log, and convert its entries.
//! - [`lenient`]: decodes the requests that Go accepts, but prost rejects.
//! - [`mismatches`]: where etcd's member list differs from Raft's configuration.

pub mod cluster;
pub(crate) mod database;
mod dir;
pub mod lenient;
mod mismatches;
pub mod replay;
pub(crate) mod snap;
pub mod v2_store;
mod wal;

pub use cluster::{Cluster, Member};
pub use database::members_in;
pub use dir::EtcdDir;
pub use mismatches::Mismatches;
pub use quorate_format::version::Release;
pub use v2_store::V2Key;
pub use wal::EtcdWal;
