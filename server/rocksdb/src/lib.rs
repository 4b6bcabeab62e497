//! RocksDB with the file system of `file_system.cc`, which keeps directory syncs from blocking readers. `build.rs` compiles both.
//!
//! This crate is internal to Quorate's binaries.

use std::sync::Once;

// RocksDB calls LZ4, so LZ4 must follow this crate on the linker's command line.
use lz4_sys as _;

unsafe extern "C" {
    safe fn quorate_register_rocksdb_env();
}

/// Returns RocksDB's default options, with our file system.
pub fn options() -> Result<rocksdb::Options, rocksdb::Error> {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(|| quorate_register_rocksdb_env());
    rocksdb::Options::default().get_options_from_string("env=quorate")
}
