//! The RocksDB backend.
//!
//! RocksDB's own WAL is disabled, because the Raft WAL replaces it: after a crash, unflushed entries are applied again.
//! Atomic flush makes all column families on disk end at the same batch, so the stored applied position matches all
//! stored rows.

mod many_rows;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use many_rows::is_scattered;
use quorate_machine::disk::{Disk, RealDisk};
use quorate_machine::full_disk::{CompactionSpace, DiskFullGate, DiskSpace};
use quorate_machine::threads::debug_assert_may_block;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::properties::BASE_LEVEL;
use rocksdb::properties::PropName;
use rocksdb::{
    BottommostLevelCompaction, Cache, ColumnFamily, CompactOptions, DB, DBCompressionType, FlushOptions,
    IngestExternalFileOptions, LiveFile, ReadOptions, ReadTier, SstFileWriter, WriteBatch, WriteOptions,
};

use super::settings::{BLOCK_BYTES, SST_FILE_BYTES, block_cache, family_settings, settings, write_buffer_bytes};
use super::{Backend, Batch, Engine, Error, Family, RowKey, RowVisitor, SizeCheck, View};
use crate::integrity::corruption::CorruptionTracker;
use crate::options::Options;
use crate::state::meta;

/// Maximum number of point lookups in [`Backend::cached_rows`]. More rows are left to a multi-get.
const MAX_CACHED_LOOKUPS: usize = 128;
/// Space that a flush needs in addition to its rows: the metadata blocks of each SST file, and the `MANIFEST` update.
const FLUSH_OVERHEAD_BYTES: u64 = 256 << 10;
/// Number of bytes that a scan reads ahead.
const READAHEAD_BYTES: usize = 1 << 20;

/// RocksDB on the machine's file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RocksEngine;

impl Engine for RocksEngine {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(RealDisk::default())
    }

    fn open(&self, dir: &Path, options: &Options) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(RocksBackend::open(dir, options)?))
    }

    fn open_read_only(&self, dir: &Path, options: &Options) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(RocksBackend::open_read_only(dir, options)?))
    }
}

/// A RocksDB database.
pub struct RocksBackend {
    // Must be declared before `discard`, so that the database is closed before its directory is deleted. Rust drops
    // fields in this order.
    db: DB,
    /// The defaults, kept so that a point lookup needn't allocate them.
    read: ReadOptions,
    cached_read: ReadOptions,
    write: WriteOptions,
    discard: DeleteOnDrop,
    /// Identifies this database in its checkpoints, so that their SST files can be compared by name. It is chosen at
    /// random on each open, because RocksDB guarantees unique SST file names only while the database stays open.
    source: u64,
    written_bytes: AtomicU64,
    cache: Cache,
    write_buffer_bytes: AtomicUsize,
    corruption: CorruptionTracker,
    disk_full_gate: DiskFullGate,
}

struct DeleteOnDrop {
    dir: PathBuf,
    is_armed: AtomicBool,
}

impl Drop for DeleteOnDrop {
    fn drop(&mut self) {
        if self.is_armed.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_dir_all(&self.dir)
        {
            // The next startup deletes the directory.
            tracing::warn!(%error, folder = %self.dir.display(), "cannot remove the database that a snapshot replaced");
        }
    }
}

impl RocksBackend {
    /// Opens the database in `dir`, or creates it if `dir` doesn't exist.
    pub fn open(dir: &Path, options: &Options) -> Result<Self, Error> {
        check_current(dir)?;
        let cache = block_cache(options);
        let (database, families) = settings(options, &cache).map_err(open_error)?;
        let db = DB::open_cf_descriptors(&database, dir, families).map_err(open_error)?;
        Ok(Self::new(db, dir, cache, options.clone()))
    }

    /// Opens the database in `dir` read-only.
    pub fn open_read_only(dir: &Path, options: &Options) -> Result<Self, Error> {
        let cache = block_cache(options);
        let (database, families) = settings(options, &cache).map_err(open_error)?;
        // The database may be another member's snapshot, so don't report its corruption as this store's.
        let corruption = CorruptionTracker::default();
        let db = DB::open_cf_descriptors_read_only(&database, dir, families, false).map_err(open_error)?;
        Ok(Self::new(
            db,
            dir,
            cache,
            Options { corruption, disk_full_gate: DiskFullGate::default(), ..options.clone() },
        ))
    }

    /// Returns the row `meta::APPLIED`, which exists as soon as the store has applied an entry.
    pub(crate) fn get_applied(&self) -> Result<Option<Bytes>, Error> {
        self.get(Family::Meta, meta::APPLIED.as_bytes())
    }

    fn new(db: DB, dir: &Path, cache: Cache, options: Options) -> Self {
        debug_assert_may_block();
        let mut write = WriteOptions::default();
        write.disable_wal(true);
        Self {
            db,
            read: ReadOptions::default(),
            cached_read: cached_read_options(),
            write,
            discard: DeleteOnDrop { dir: dir.to_owned(), is_armed: AtomicBool::new(false) },
            source: rand::random(),
            written_bytes: AtomicU64::new(0),
            cache,
            write_buffer_bytes: options.write_buffer_bytes.into(),
            corruption: options.corruption,
            disk_full_gate: options.disk_full_gate,
        }
    }

    /// Converts a RocksDB result, and reports corruption to the tracker.
    fn check_corruption<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, Error> {
        result.map_err(Error::from).inspect_err(|error| self.corruption.report(error))
    }

    /// Converts the result of a write. On ENOSPC, blocks until the member restarts, because RocksDB may reject all
    /// writes until it is reopened.
    fn check_write(&self, written: Result<(), rocksdb::Error>) -> Result<(), Error> {
        self.check_corruption(written).inspect_err(|error| {
            if error.is_out_of_space() {
                tracing::error!(
                    error = error as &dyn std::error::Error,
                    "no space for the store: applying entries is paused until disk space is freed"
                );
                self.disk_full_gate.wait_for_restart();
            }
        })
    }

    /// Ingests SST files from [`write_sst_file`] by moving them, so they must be on the database's file system. Their
    /// key ranges must not overlap, and must come after all stored rows.
    pub(crate) fn ingest_sst_files(&self, sst_files: Vec<PathBuf>) -> Result<(), Error> {
        if sst_files.is_empty() {
            return Ok(());
        }
        let mut ingestion = IngestExternalFileOptions::default();
        ingestion.set_move_files(true);
        Ok(self.db.ingest_external_file_cf_opts(self.family(Family::Key)?, &ingestion, sst_files)?)
    }

    fn family(&self, family: Family) -> Result<&ColumnFamily, Error> {
        self.db
            .cf_handle(family.name())
            .ok_or_else(|| Error::Corrupt(format!("column family {} is missing", family.name())))
    }

    fn families(&self) -> Result<Vec<&ColumnFamily>, Error> {
        Family::ALL.into_iter().map(|family| self.family(family)).collect()
    }

    /// Sums an integer property over all column families.
    fn total_property(&self, property: &PropName) -> u64 {
        let number = |family| self.db.property_int_value_cf(self.family(family).ok()?, property).ok()?;
        Family::ALL.into_iter().filter_map(number).sum()
    }

    fn get_with(&self, family: Family, key: &[u8], options: &ReadOptions) -> Result<Option<Bytes>, Error> {
        let row = self.check_corruption(self.db.get_pinned_cf_opt(self.family(family)?, key, options))?;
        Ok(row.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn scan_with(
        &self,
        family: Family,
        from: &[u8],
        to: Option<&[u8]>,
        each: &mut RowVisitor<'_>,
        mut options: ReadOptions,
    ) -> Result<(), Error> {
        debug_assert_may_block();
        // A scan reads each block only once. Caching these blocks would evict those that other reads need.
        options.fill_cache(false);
        if let Some(to) = to {
            options.set_iterate_upper_bound(to);
        }
        let mut rows = self.db.raw_iterator_cf_opt(self.family(family)?, options);
        rows.seek(from);
        while let Some((key, value)) = rows.item() {
            if each(key, value).is_break() {
                return Ok(());
            }
            rows.next();
        }
        self.check_corruption(rows.status())
    }
}

/// Writes and fsyncs an SST file of key rows, which avoids the write amplification of flushes and compactions. Returns
/// an error if `rows` aren't sorted by key.
pub(crate) fn write_sst_file(path: &Path, rows: &[(RowKey, Bytes)], options: &Options) -> Result<(), Error> {
    let mut settings = family_settings(Family::Key, options, &Cache::new_hyper_clock_cache(1 << 20, BLOCK_BYTES))?;
    // The file is ingested into the bottommost level, which is compressed.
    settings.set_compression_type(DBCompressionType::Lz4);
    let mut writer = SstFileWriter::create(&settings);
    writer.open(path)?;
    for (key, value) in rows {
        writer.put(key, value)?;
    }
    Ok(writer.finish()?)
}

/// Returns an error if `dir` has SST files but no `CURRENT`. RocksDB would create a new database and delete them.
fn check_current(dir: &Path) -> Result<(), Error> {
    let current = dir.join("CURRENT");
    let has_sst_files = fs::read_dir(dir).is_ok_and(|files| {
        files.flatten().any(|file| file.path().extension().is_some_and(|extension| extension == "sst"))
    });
    match current.try_exists() {
        Ok(false) if has_sst_files => Err(Error::Corrupt(format!(
            "{} is missing. It has one line, with the name of the newest file MANIFEST-* beside it",
            current.display()
        ))),
        _ => Ok(()),
    }
}

/// Converts an error from opening the database. For a corrupt SST file, strips RocksDB's misleading hint that the
/// `MANIFEST` may be corrupt.
fn open_error(error: rocksdb::Error) -> Error {
    let parts = error.as_ref().strip_prefix("Corruption: ").and_then(|message| message.split_once("  The file "));
    match parts.filter(|(message, _)| message.contains(".sst")) {
        Some((message, _)) => Error::Corrupt(message.to_owned()),
        None => error.into(),
    }
}

/// Returns the options of a read that uses only the memtables and the block cache.
fn cached_read_options() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    // Otherwise the last iterator over obsolete SST files deletes them.
    options.set_background_purge_on_iterator_cleanup(true);
    options
}

impl View for RocksBackend {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        debug_assert_may_block();
        self.get_with(family, key, &self.read)
    }

    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        debug_assert_may_block();
        match keys {
            [key] => Ok(vec![self.get(Family::Key, key.as_bytes())?]),
            _ => self.rows_with(keys, ReadOptions::default(), &|_| Ok(())),
        }
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.scan_part(family, from, to, usize::MAX, each)
    }
}

struct Snapshot<'a> {
    rocks: &'a RocksBackend,
    inner: rocksdb::Snapshot<'a>,
}

impl Snapshot<'_> {
    fn options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.inner);
        options
    }
}

impl View for Snapshot<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.rocks.get_with(family, key, &self.options())
    }

    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        self.checked_rows(keys, &|_| Ok(()))
    }

    fn checked_rows(&self, keys: &[RowKey], check: &SizeCheck<'_>) -> Result<Vec<Option<Bytes>>, Error> {
        let [key] = keys else { return self.rocks.rows_with(keys, self.options(), check) };
        let row = self.get(Family::Key, key.as_bytes())?;
        check(row.as_ref().map_or(0, Bytes::len))?;
        Ok(vec![row])
    }

    fn streamed_rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        // The first row caches its file's index block, which each uncached read would otherwise load again.
        let (first, rest) = keys.split_at(keys.len().min(1));
        let (mut rows, mut options) = (self.rows(first)?, self.options());
        options.fill_cache(false);
        // An iterator would also read the blocks between the rows.
        rows.extend(self.rocks.read_rows(rest, options, true, &|_| Ok(()))?);
        Ok(rows)
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error> {
        let mut options = self.options();
        options.set_readahead_size(READAHEAD_BYTES);
        self.rocks.scan_with(family, from, to, each, options)
    }
}

impl Backend for RocksBackend {
    fn scan_part(
        &self,
        family: Family,
        from: &[u8],
        to: Option<&[u8]>,
        expected_bytes: usize,
        each: &mut RowVisitor<'_>,
    ) -> Result<(), Error> {
        let mut options = ReadOptions::default();
        options.set_readahead_size(expected_bytes.min(READAHEAD_BYTES));
        self.scan_with(family, from, to, each, options)
    }

    fn snapshot(&self) -> Box<dyn View + '_> {
        debug_assert_may_block();
        Box::new(Snapshot { rocks: self, inner: self.db.snapshot() })
    }

    fn cached_rows(&self, keys: &[RowKey]) -> Option<Vec<Bytes>> {
        if keys.len() > 1 && !is_scattered(keys) {
            return self.read_rows(keys, cached_read_options(), false, &|_| Ok(())).ok()?.into_iter().collect();
        }
        if keys.len() > MAX_CACHED_LOOKUPS {
            return None;
        }
        // A multi-get would read data blocks from disk: `RetrieveMultipleBlocks` ignores the read tier.
        keys.iter().map(|key| self.get_with(Family::Key, key.as_bytes(), &self.cached_read).ok()?).collect()
    }

    fn has_all_sst_files(&self) -> bool {
        let size = |name: &str| Some(self.db.path().join(name.trim_start_matches('/')).metadata().ok()?.len());
        let Ok(mut suspects) = self.db.live_files() else { return false };
        suspects.retain(|file| size(&file.name) != Some(file.size as u64));
        // A RocksDB compaction may have deleted them meanwhile.
        let is_suspect = |live: &LiveFile| suspects.iter().any(|suspect| suspect.name == live.name);
        self.db.live_files().is_ok_and(|files| !files.iter().any(is_suspect))
    }

    fn wait_writable(&self) -> Result<(), Error> {
        // Write an empty batch. During a write stall, RocksDB blocks even this write, so the caller waits here instead
        // of in its next real write.
        self.check_write(self.db.write_opt(WriteBatch::default(), &self.write))
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        // Growing the buffer would copy it, and so double the memory of a large batch.
        let mut changes = WriteBatch::with_capacity_bytes(batch.bytes());
        let key_family = self.family(Family::Key)?;
        for (key, value) in &batch.rows {
            changes.put_cf(key_family, key, value);
        }
        for key in &batch.removed {
            changes.delete_cf(key_family, key);
        }
        for (family, key, value) in &batch.others {
            match value {
                Some(value) => changes.put_cf(self.family(*family)?, key, value),
                None => changes.delete_cf(self.family(*family)?, key),
            }
        }
        self.written_bytes.fetch_add(changes.size_in_bytes() as u64, Ordering::Relaxed);
        self.check_corruption(self.db.write_opt(changes, &self.write))
    }

    fn flush(&self) -> Result<(), Error> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.check_write(self.db.flush_cfs_opt(&self.families()?, &options))
    }

    fn unflushed_bytes(&self) -> u64 {
        self.total_property(rocksdb::properties::CUR_SIZE_ALL_MEM_TABLES)
    }

    fn cached_bytes(&self) -> usize {
        self.cache.get_usage()
    }

    fn resize(&self, options: &Options) -> Result<(), Error> {
        self.cache.clone().set_capacity(options.cache_bytes);
        // Each call below writes an `OPTIONS` file.
        if self.write_buffer_bytes.load(Ordering::Relaxed) != options.write_buffer_bytes {
            for family in Family::ALL {
                let bytes = write_buffer_bytes(family, options).to_string();
                self.db.set_options_cf(self.family(family)?, &[("write_buffer_size", &bytes)])?;
            }
            self.write_buffer_bytes.store(options.write_buffer_bytes, Ordering::Relaxed);
        }
        Ok(())
    }

    fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    fn has_space_to_flush(&self) -> bool {
        let needed = self.unflushed_bytes() + FLUSH_OVERHEAD_BYTES;
        self.disk_space().is_none_or(|space| space.free >= needed)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        DiskSpace::from_path(&self.discard.dir).ok()
    }

    fn compact(&self) -> Result<(), Error> {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let sst_files = self.db.live_files()?;
        for family in Family::ALL {
            let handle = self.family(family)?;
            let sst_files = sst_files.iter().filter(|table| table.column_family_name == family.name());
            let mut ends: Vec<_> =
                sst_files.filter_map(|table| Some((table.end_key.as_deref()?, table.size as u64))).collect();
            ends.sort_unstable();
            // Compact one large SST file at a time, or several small ones, which merges them. A single full compaction
            // would temporarily double the disk usage.
            let (mut from, mut bytes) = (None::<Vec<u8>>, 0);
            for (end, file_bytes) in ends {
                bytes += file_bytes;
                if bytes >= SST_FILE_BYTES / 4 {
                    self.db.compact_range_cf_opt(handle, from.as_deref(), Some(end), &options);
                    (from, bytes) = (Some([end, &[0]].concat()), 0);
                }
            }
            self.db.compact_range_cf_opt(handle, from.as_deref(), None::<&[u8]>, &options);
        }
        Ok(())
    }

    fn has_background_errors(&self) -> bool {
        matches!(self.db.property_int_value(rocksdb::properties::BACKGROUND_ERRORS), Ok(Some(1..)))
    }

    fn compaction_space(&self) -> CompactionSpace {
        let live = self.db.live_files().unwrap_or_default();
        let files = fs::read_dir(&self.discard.dir).into_iter().flatten().flatten();
        let sst_files = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
        let stored: u64 = sst_files.filter_map(|table| table.metadata().ok()).map(|table| table.len()).sum();
        // Deletion markers make a file of level 0 overlap the whole base level, into which it is merged.
        let base_level = || self.db.property_int_value_cf(self.family(Family::Key).ok()?, BASE_LEVEL).ok()?;
        let levels = 0..=base_level().unwrap_or_default() as i32;
        let is_pending =
            |file: &&LiveFile| file.column_family_name == Family::Key.name() && levels.contains(&file.level);
        CompactionSpace {
            temporary_bytes: stored.saturating_sub(live.iter().map(|file| file.size as u64).sum()),
            pending_bytes: live.iter().filter(is_pending).map(|file| file.size as u64).sum(),
        }
    }

    fn checkpoint(&self, dir: &Path) -> Result<u64, Error> {
        // Flush first: RocksDB's own WAL is disabled, so a checkpoint contains only flushed rows. Rows written after
        // this flush are flushed by `create_checkpoint`. RocksDB's default column family is unused, so it needs no
        // flush.
        self.flush()?;
        Checkpoint::new(&self.db)?.create_checkpoint(dir)?;
        Ok(self.source)
    }

    fn discard(&self) {
        self.discard.is_armed.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::full_disk::SST_COMPACTION_BYTES;

    use super::*;

    fn open() -> (tempfile::TempDir, RocksBackend) {
        let dir = tempfile::tempdir().unwrap();
        let rocks = RocksBackend::open(&dir.path().join("rows"), &Options::default()).unwrap();
        (dir, rocks)
    }

    #[test]
    fn rocksdb_compactions_are_small_enough_for_nearly_full_disk() {
        let (dir, _rocks) = open();
        let files = fs::read_dir(dir.path().join("rows")).unwrap().map(|file| file.unwrap().path());
        let is_options_file = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("OPTIONS-");
        let settings = fs::read_to_string(files.filter(is_options_file).max().unwrap()).unwrap();
        for limit in ["max_compaction_bytes", "max_bytes_for_level_base"] {
            let line = format!("{limit}={}\n", SST_COMPACTION_BYTES / 2);
            assert_eq!(settings.matches(&line).count(), Family::ALL.len(), "{limit}: {settings}");
        }
    }

    #[test]
    fn compact_merges_small_sst_files() {
        let (_dir, rocks) = open();
        let keys: Vec<_> = (2..22).map(|main| RowKey::put(crate::kv::revision::Revision::new(main, 0))).collect();
        for key in &keys {
            rocks.write(Batch { rows: vec![(*key, Bytes::from_static(b"row"))], ..Batch::default() }).unwrap();
            rocks.flush().unwrap();
        }
        // The first run skips the files that background compactions write meanwhile.
        (0..2).for_each(|_| rocks.compact().unwrap());
        assert_eq!(rocks.db.live_files().unwrap().len(), 1);
        assert!(rocks.rows(&keys).unwrap().iter().all(Option::is_some));
    }

    #[test]
    fn flush_frees_memtables() {
        let (_dir, rocks) = open();
        let row = (Family::Lease, Bytes::from_static(b"name"), Some(Bytes::from(vec![1; 1 << 20])));
        rocks.write(Batch { others: vec![row], ..Batch::default() }).unwrap();
        let before = rocks.unflushed_bytes();
        rocks.flush().unwrap();
        let after = rocks.unflushed_bytes();
        assert!(before >= 1 << 20 && after < 1 << 16, "{before} {after}");
    }

    #[test]
    fn temporary_bytes_excludes_live_sst_files() {
        let (dir, rocks) = open();
        let row = (Family::Meta, Bytes::from_static(b"name"), Some(Bytes::from(vec![1; 1 << 20])));
        rocks.write(Batch { others: vec![row], ..Batch::default() }).unwrap();
        rocks.flush().unwrap();
        let before = rocks.compaction_space().temporary_bytes;
        fs::write(dir.path().join("rows/999999.sst"), vec![1; 1 << 20]).unwrap();
        let after = rocks.compaction_space().temporary_bytes;
        assert!(before < 1 << 19 && after >= 1 << 20, "{before} {after}");
    }

    #[test]
    fn cached_rows_come_only_from_memtables_and_block_cache() {
        let key = |main| RowKey::put(crate::kv::revision::Revision::new(main, 0));
        let row = Bytes::from(vec![1; BLOCK_BYTES]);
        // One row, adjacent rows and scattered rows.
        for keys in [vec![key(5)], vec![key(5), key(7)], vec![key(5), key(95)]] {
            let (_dir, rocks) = open();
            let rows = (2..100).map(|main| (key(main), row.clone())).collect();
            rocks.write(Batch { rows, ..Batch::default() }).unwrap();
            let all = Some(vec![row.clone(); keys.len()]);
            assert_eq!(rocks.cached_rows(&keys), all);
            rocks.flush().unwrap();
            rocks.rows(&keys[1..]).unwrap();
            assert_eq!(rocks.cached_rows(&keys), None);
            rocks.rows(&keys).unwrap();
            assert_eq!(rocks.cached_rows(&keys), all);
            assert_eq!(rocks.corruption.reason(), None);
        }
    }

    #[test]
    fn read_of_two_rows_does_not_visit_the_removed_rows_between_them() {
        use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
        let (_dir, rocks) = open();
        let key = |main, sub| RowKey::put(crate::kv::revision::Revision::new(main, sub));
        let (kept, removed) = ([key(2, 0), key(4, 0)], Vec::from_iter((0..10_000).map(|sub| key(3, sub))));
        rocks.write(Batch { rows: kept.map(|key| (key, "row".into())).into(), removed, ..Batch::default() }).unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        assert_eq!(rocks.cached_rows(&kept).unwrap().len(), 2);
        let found = rocks.rows(&[kept[0], key(3, 5), kept[1]]).unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(Option::is_some)), [true, false, true]);
        assert!((1..200).contains(&counters.metric(PerfMetric::InternalDeleteSkippedCount)));
    }

    #[test]
    fn read_of_one_row_in_each_large_revision_skips_the_other_rows() {
        use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
        let (_dir, rocks) = open();
        let key = |main, sub| RowKey::put(crate::kv::revision::Revision::new(main, sub));
        let rows = (2..102).flat_map(|main| (0..100).map(move |sub| (key(main, sub), "row".into()))).collect();
        rocks.write(Batch { rows, ..Batch::default() }).unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        assert!(rocks.rows(&Vec::from_iter((2..102).map(|main| key(main, 50)))).unwrap().iter().all(Option::is_some));
        assert_eq!(counters.metric(PerfMetric::NextOnMemtableCount), 0);
    }

    #[test]
    fn sst_file_that_a_compaction_deletes_is_not_missing() {
        let (dir, rocks) = open();
        std::thread::scope(|scope| {
            let compacting = scope.spawn(|| {
                for _ in 0..40 {
                    let row = (Family::Meta, Bytes::from_static(b"name"), Some(Bytes::new()));
                    rocks.write(Batch { others: vec![row], ..Batch::default() }).unwrap();
                    rocks.flush().unwrap();
                }
            });
            while !compacting.is_finished() {
                assert!(rocks.has_all_sst_files());
            }
        });
        rocks.compact().unwrap();
        fs::remove_file(dir.path().join(format!("rows{}", rocks.db.live_files().unwrap()[0].name))).unwrap();
        assert!(!rocks.has_all_sst_files());
    }
}
