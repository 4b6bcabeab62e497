//! RocksDB with the file system of `file_system.cc`, which keeps directory syncs from blocking readers. `build.rs`
//! compiles both.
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

#[cfg(test)]
mod tests {
    use rocksdb::{DB, WriteOptions};

    #[test]
    fn flushed_rows_are_found_again_through_our_file_system() {
        let directory = tempfile::tempdir().unwrap();
        let mut options = super::options().unwrap();
        options.create_if_missing(true);
        options.set_atomic_flush(true);
        let mut without_wal = WriteOptions::default();
        without_wal.disable_wal(true);
        for round in 0..2_u8 {
            let db = DB::open(&options, directory.path()).unwrap();
            assert_eq!(db.get("round").unwrap(), round.checked_sub(1).map(|last| vec![last]));
            db.put_opt("round", [round], &without_wal).unwrap();
            db.flush().unwrap();
        }
        let log = std::fs::read_to_string(directory.path().join("LOG")).unwrap();
        assert!(log.contains("QuorateFileSystem"), "RocksDB uses another file system: {log}");
    }
}
