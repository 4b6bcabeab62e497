//! File formats shared with etcd's own tools: each side can read the files of the other.
//!
//! - [`wal`]: the write-ahead log's frames, records and file names.
//! - [`bbolt`]: the database file.
//! - [`snapshot_file`]: a database file followed by its checksum.
//! - [`revision`]: the keys of etcd's `key` bucket.
//! - [`go_quote`]: Go's quoted strings, in which etcd's tools print and read bytes.
//! - [`go_size`]: sizes in bytes as etcd prints them.
//! - [`go_value`]: Go's booleans, numbers and durations, as flags, variables and files have them.
//! - [`host`]: hosts in URLs, which are the same in upper and lower case.
//! - [`id`]: the ids of members and clusters.
//! - [`initial_cluster`]: the members of a new cluster, as flags have them.
//! - [`contents`]: the newest and the compacted revision of a database.
//! - [`data_folder`]: names in data folders.
//! - [`position`]: the position of an entry in the replicated log.
//! - [`protobuf`]: the numbers in protobuf messages, for the log and the store.
//! - [`text_file`]: text files in the encodings that editors and shells write.
//! - [`private_file`]: files that only their owner may read.
//! - [`secret`]: what is secret in flags, variables and URLs.
//! - [`exit`]: the reason in a server's termination log.
//! - [`hash_kv`]: the hash over the history of keys, by which members are compared.

pub mod bbolt;
pub mod contents;
pub mod data_folder;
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
pub mod wal;

mod error_chain;
mod hex;
mod prefix_end;

/// Continues a CRC-32C (Castagnoli) checksum over more bytes. The WAL and HashKV use it.
pub use crc32c::crc32c_append;
pub use error_chain::{error_chain, short_error_chain};
pub use hex::hex;
pub use prefix_end::prefix_end;
