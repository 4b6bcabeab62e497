//! File formats shared with etcd's own tools: each side can read the files of the other.
//!
//! - The data directory ([`data_dir`]): [`wal`], [`bbolt`], and in these [`position`], [`revision`], [`contents`] and
//!   [`protobuf`].
//! - Other files ([`mod@file`]): snapshots and their origin, text files and private files. [`exit`]: the reason in a
//!   server's termination log.
//! - Text: [`go`] has the formats of Go's libraries, [`etcd_error`] the errors of etcd's API. [`secret`] redacts flags
//!   and URLs.
//! - Clusters: [`id`], [`host`], [`initial_cluster`] and [`version`]. [`hash_kv`]: the hash that members compare.

pub mod bbolt;
pub mod contents;
pub mod data_dir;
pub use data_dir as data_folder;
pub mod etcd_error;
pub mod exit;
pub mod file;
pub mod go;
pub use go::{quote as go_quote, size as go_size, value as go_value};
pub mod hash_kv;
pub mod host;
pub mod id;
pub mod initial_cluster;
pub mod position;
pub use file::private as private_file;
pub mod protobuf;
pub mod revision;
pub mod secret;
pub use file::{snapshot as snapshot_file, text as text_file};
pub mod version;
pub mod wal;

mod error_chain;
mod hex;
mod prefix_end;

/// Continues a CRC-32C (Castagnoli) checksum over more bytes. The WAL and HashKV use it.
pub use crc32c::crc32c_append;
pub use error_chain::{error_chain, short_error_chain};
pub use hex::hex;
pub use prefix_end::prefix_end;
