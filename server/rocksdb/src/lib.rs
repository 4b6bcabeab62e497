//! RocksDB with the file system of `file_system.cc`, which keeps directory syncs from blocking readers, and makes
//! new files private. `build.rs` compiles both.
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
    use std::collections::BTreeMap;
    use std::ffi::c_int;
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::sync::Mutex;

    use rocksdb::{DB, WriteOptions};

    /// The directories whose fsyncs are recorded. RocksDB flushes on its own threads, so this can't be thread-local.
    static WATCHED: Mutex<BTreeMap<PathBuf, Fsyncs>> = Mutex::new(BTreeMap::new());

    struct Fsyncs {
        must_fail: bool,
        /// The directory's contents at each fsync.
        seen: Vec<Contents>,
    }

    #[derive(Debug, PartialEq)]
    struct Contents {
        sst_files: usize,
        manifest_bytes: u64,
    }

    fn contents(directory: &Path) -> Contents {
        let files = |part: &'static str| {
            let all = fs::read_dir(directory).unwrap().map(Result::unwrap);
            all.filter(move |file| file.file_name().to_string_lossy().contains(part))
        };
        let manifest_bytes = files("MANIFEST-").map(|file| file.metadata().unwrap().len()).sum();
        Contents { sst_files: files(".sst").count(), manifest_bytes }
    }

    unsafe extern "C" {
        safe fn fdatasync(descriptor: c_int) -> c_int;
    }

    /// Replaces libc's `fsync` in the test binary, because an fsync has no visible effect until the power fails.
    #[unsafe(no_mangle)]
    extern "C" fn fsync(descriptor: c_int) -> c_int {
        let path = fs::read_link(format!("/proc/self/fd/{descriptor}")).unwrap();
        if let Some(fsyncs) = WATCHED.lock().unwrap().get_mut(&path) {
            fsyncs.seen.push(contents(&path));
            if fsyncs.must_fail {
                // An invalid descriptor also sets errno.
                return fdatasync(-1);
            }
        }
        fdatasync(descriptor)
    }

    fn open(directory: &Path, use_fsync: bool) -> DB {
        let mut options = super::options().unwrap();
        options.create_if_missing(true);
        options.set_atomic_flush(true);
        options.set_use_fsync(use_fsync);
        DB::open(&options, directory).unwrap()
    }

    /// Flushes one row. Returns the contents of the database's directory at each of its fsyncs.
    fn flush(db: &DB, round: u8, must_fail: bool) -> Vec<Contents> {
        let mut without_wal = WriteOptions::default();
        without_wal.disable_wal(true);
        db.put_opt("round", [round], &without_wal).unwrap();
        let path = db.path().canonicalize().unwrap();
        WATCHED.lock().unwrap().insert(path.clone(), Fsyncs { must_fail, seen: Vec::new() });
        let result = db.flush();
        assert_eq!(result.is_err(), must_fail, "{result:?}");
        WATCHED.lock().unwrap().remove(&path).unwrap().seen
    }

    /// Without this fsync, a power loss could leave a MANIFEST that names a missing file. A second fsync would be
    /// RocksDB's own, which holds the DB mutex.
    #[test]
    fn flush_syncs_directory_once_between_sst_file_and_manifest_record() {
        // This option selects the call that ends a group of records.
        for use_fsync in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let db = open(directory.path(), use_fsync);
            for round in 0..2 {
                let Contents { sst_files, manifest_bytes } = contents(db.path());
                assert_eq!(flush(&db, round, false), [Contents { sst_files: sst_files + 1, manifest_bytes }]);
                assert!(contents(db.path()).manifest_bytes > manifest_bytes);
            }
        }
    }

    #[test]
    fn flush_writes_no_manifest_record_if_directory_fsync_fails() {
        let directory = tempfile::tempdir().unwrap();
        let db = open(directory.path(), false);
        let before = contents(db.path());
        flush(&db, 0, true);
        assert_eq!(contents(db.path()).manifest_bytes, before.manifest_bytes);
    }

    #[test]
    fn flushed_rows_are_found_again_through_our_file_system() {
        let directory = tempfile::tempdir().unwrap();
        for round in 0..2_u8 {
            let db = open(directory.path(), false);
            assert_eq!(db.get("round").unwrap(), round.checked_sub(1).map(|last| vec![last]));
            flush(&db, round, false);
        }
        let log = fs::read_to_string(directory.path().join("LOG")).unwrap();
        assert!(log.contains("QuorateFileSystem"), "RocksDB uses another file system: {log}");
    }
}
