//! RocksDB's options.

use quorate_machine::full_disk::SST_COMPACTION_BYTES;
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, LogLevel};

use super::Family;
use crate::options::Options;

/// Arena block size of the memtables. RocksDB rarely makes other allocations this large, so the allocator can
/// special-case them.
pub const MEMTABLE_BLOCK_BYTES: usize = 2 << 20;
/// Uncompressed size of a block in an SST file. The rows of a key range are scattered over the history, so a read
/// usually needs only one row of a block. Larger blocks would take more time to decompress and more space in the cache.
pub(super) const BLOCK_BYTES: usize = 4 << 10;
/// Number of entries between restart points in the index block of an SST file. RocksDB's default of 1 disables delta
/// encoding. Index blocks must be small to stay in the cache, because a miss reads the file's whole index.
const INDEX_RESTART_INTERVAL: i32 = 16;
/// An estimated entry charge of 0 makes HyperClockCache grow its hash table on demand, instead of allocating 2 MiB up
/// front.
const AUTO_ENTRY_CHARGE: usize = 0;
/// Number of L0 files at which writes stall.
const LEVEL_ZERO_FILES_MAX: i32 = 36;
/// Writeback of an SST file starts after this many bytes. One fsync of the whole file would stall the WAL's fsyncs.
const WRITEBACK_BYTES: u64 = 1 << 20;
/// Size of the SST files that compactions write.
pub(super) const SST_FILE_BYTES: u64 = SST_COMPACTION_BYTES / 4;
/// Size above which RocksDB rewrites a `MANIFEST` that is mostly obsolete. Every Raft snapshot contains that file, and
/// the default is 1 GiB.
const MAX_MANIFEST_BYTES: usize = 2 << 20;
/// Maximum memtable size of the column families other than [`Family::Key`]. They have little data, but the applied
/// position is written with every batch, and a full memtable causes a flush of all column families. This size is enough
/// for about 80,000 batches. The memory is allocated only as the memtable fills.
const SMALL_WRITE_BUFFER_BYTES: usize = 16 << 20;
/// Erases the cached blocks of deleted SST files. They would otherwise fill the cache, however small the store is.
const UNCACHE: &str = "uncache_aggressiveness=10000";
/// A compaction would otherwise allocate 70 MiB for its last file, however little it writes there. A nearly full disk
/// lacks that space.
const NO_PREALLOCATION: &str = "allow_fallocate=false";

pub(super) fn block_cache(options: &Options) -> Cache {
    Cache::new_hyper_clock_cache(options.cache_bytes, AUTO_ENTRY_CHARGE)
}

pub(super) fn settings(
    options: &Options,
    cache: &Cache,
) -> Result<(rocksdb::Options, Vec<ColumnFamilyDescriptor>), rocksdb::Error> {
    let mut database = quorate_rocksdb::options()?.get_options_from_string(NO_PREALLOCATION)?;
    database.create_if_missing(true);
    database.create_missing_column_families(true);
    database.set_atomic_flush(true);
    database.set_paranoid_checks(true);
    database.set_max_open_files(options.max_open_files);
    // The default starts 15 threads for each column family, although RocksDB opens most files on first use.
    database.set_max_file_opening_threads(1);
    database.set_max_background_jobs(2);
    database.set_bytes_per_sync(WRITEBACK_BYTES);
    // Only one thread writes at a time, so support for concurrent writes would only cost time.
    database.set_allow_concurrent_memtable_write(false);
    database.set_max_manifest_file_size(MAX_MANIFEST_BYTES);
    database.set_keep_log_file_num(2);
    database.set_max_log_file_size(1 << 20);
    database.set_log_level(LogLevel::Warn);
    database.set_stats_dump_period_sec(0);
    let describe =
        |family: Family| Ok(ColumnFamilyDescriptor::new(family.name(), family_settings(family, options, cache)?));
    Ok((database, Family::ALL.into_iter().map(describe).collect::<Result<_, rocksdb::Error>>()?))
}

pub(super) fn family_settings(
    family: Family,
    options: &Options,
    cache: &Cache,
) -> Result<rocksdb::Options, rocksdb::Error> {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(BLOCK_BYTES);
    table.set_index_block_restart_interval(INDEX_RESTART_INTERVAL);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_format_version(6);
    let mut settings = quorate_rocksdb::options()?.get_options_from_string(UNCACHE)?;
    settings.set_block_based_table_factory(&table);
    settings.set_compression_type(DBCompressionType::None);
    settings.set_bottommost_compression_type(DBCompressionType::Lz4);
    // One memtable receives writes while two others are flushed. With a higher limit, RocksDB would slow writers down
    // before it stops them.
    settings.set_max_write_buffer_number(3);
    // Make RocksDB stop writes under backpressure, but never merely delay them. The writer can wait for a stop to end
    // before it locks the store (`wait_writable`). A delay would happen while it holds that lock, and block readers.
    settings.set_level_zero_slowdown_writes_trigger(LEVEL_ZERO_FILES_MAX);
    settings.set_level_zero_stop_writes_trigger(LEVEL_ZERO_FILES_MAX);
    settings.set_soft_pending_compaction_bytes_limit(0);
    // Keep RocksDB compactions small, so that they still fit on a nearly full disk. A compaction needs extra space,
    // because it deletes its input files only when it finishes. The base level is as large as the four L0 files that
    // trigger a compaction.
    settings.set_max_bytes_for_level_base(SST_COMPACTION_BYTES / 2);
    settings.set_max_compaction_bytes(SST_COMPACTION_BYTES / 2);
    settings.set_target_file_size_base(SST_FILE_BYTES);
    settings.set_arena_block_size(MEMTABLE_BLOCK_BYTES);
    settings.set_write_buffer_size(write_buffer_bytes(family, options));
    Ok(settings)
}

pub(super) fn write_buffer_bytes(family: Family, options: &Options) -> usize {
    match family {
        Family::Key => options.write_buffer_bytes,
        _ => SMALL_WRITE_BUFFER_BYTES.min(options.write_buffer_bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{Backend, Batch, RocksBackend, View};
    use crate::kv::revision::Revision;
    use crate::kv::row::RowKey;

    #[test]
    fn cache_drops_blocks_of_deleted_files() {
        let dir = tempfile::tempdir().unwrap();
        let backend = RocksBackend::open(dir.path(), &Options::default()).unwrap();
        let keys: Vec<_> = (1..1000).map(|main| RowKey::put(Revision::new(main, 0))).collect();
        let rows = keys.iter().map(|key| (*key, vec![1; 4096].into())).collect();
        backend.write(Batch { rows, ..Batch::default() }).unwrap();
        backend.flush().unwrap();
        backend.rows(&keys).unwrap();
        assert!(backend.cached_bytes() > 3 << 20);
        backend.write(Batch { removed: keys, ..Batch::default() }).unwrap();
        backend.flush().unwrap();
        backend.compact().unwrap();
        assert!(backend.cached_bytes() < 1 << 20);
    }
}
