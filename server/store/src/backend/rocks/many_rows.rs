//! Reads many key rows at once, by multi-get or with an iterator.

use bytes::{Bytes, BytesMut};
use quorate_machine::background::YieldTimer;
use quorate_machine::threads::debug_assert_may_block;
use rocksdb::{ColumnFamily, ErrorKind, ReadOptions};

use super::RocksBackend;
use crate::backend::{Error, Family, RowKey, SizeCheck};

/// Maximum number of `next` calls to reach a row. Beyond that, a seek is cheaper.
const MAX_STEPS_BEFORE_SEEK: u32 = 16;
/// Maximum number of deletion markers that one call of `next` passes. A compaction can leave millions in a row.
const MAX_SKIPPED_MARKERS: u64 = 32;
/// Number of rows in one multi-get. RocksDB splits larger ones into batches of this size.
const MULTI_GET_ROWS: usize = 32;
/// Number of rows that are read between two calls of [`YieldTimer::maybe_yield`], which lets other threads run.
const ROWS_PER_YIELD_CHECK: usize = 64;
/// Sizes of the buffers for copies of rows. For each size in between, mimalloc would keep 512 KiB on each thread.
const LARGE_CHUNK_BYTES: usize = 64 << 10;
const MAX_SMALL_CHUNK_BYTES: usize = 8 << 10;
/// Maximum number of rows in a read that adds blocks to the cache. Larger reads would evict the blocks that other reads
/// need.
const MAX_CACHED_READ_ROWS: usize = 8192;

impl RocksBackend {
    pub(super) fn rows_with(
        &self,
        keys: &[RowKey],
        options: ReadOptions,
        check: &SizeCheck<'_>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.read_rows(keys, options, is_scattered(keys), check)
    }

    pub(super) fn read_rows(
        &self,
        keys: &[RowKey],
        mut options: ReadOptions,
        by_multi_get: bool,
        check: &SizeCheck<'_>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        options.fill_cache(keys.len() <= MAX_CACHED_READ_ROWS);
        let family = self.family(Family::Key)?;
        // Read in storage order, regardless of the order of `keys`. Neighbouring rows share blocks, and the next wanted
        // row is often one iterator step away.
        let mut order: Vec<u32> = (0..keys.len() as u32).collect();
        if !keys.is_sorted() {
            order.sort_unstable_by_key(|&at| &keys[at as usize]);
        }
        let mut rows = vec![None; keys.len()];
        let wanted = order.into_iter().map(|at| (at as usize, keys[at as usize].as_bytes()));
        let (mut arena, mut yield_timer) = (RowArena::for_rows(keys.len()), YieldTimer::start());
        let each = |at: usize, row: &[u8]| {
            check(row.len())?;
            rows[at] = Some(arena.copy(row));
            if at.is_multiple_of(ROWS_PER_YIELD_CHECK) {
                yield_timer.maybe_yield();
            }
            Ok(())
        };
        if by_multi_get {
            self.multi_get(family, wanted.collect(), &options, each)?;
        } else {
            self.get_by_iterator(family, wanted, options, each)?;
        }
        Ok(rows)
    }

    /// Looks up the `wanted` rows in batches and passes those that exist to `each`. `wanted` must be sorted by key.
    fn multi_get(
        &self,
        family: &ColumnFamily,
        wanted: Vec<(usize, &[u8])>,
        options: &ReadOptions,
        mut each: impl FnMut(usize, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        debug_assert_may_block();
        // Each result pins its whole block in memory, so the batch size bounds the memory use.
        for batch in wanted.chunks(MULTI_GET_ROWS) {
            let keys = batch.iter().map(|(_, key)| *key);
            let found = self.db.batched_multi_get_cf_opt(family, keys, true, options);
            for ((at, _), row) in batch.iter().zip(found) {
                if let Some(row) = self.check_corruption(row)? {
                    each(*at, &row)?;
                }
            }
        }
        Ok(())
    }

    /// Finds the `wanted` rows with an iterator and passes those that exist to `each`. `wanted` must be sorted by key.
    fn get_by_iterator<'k>(
        &self,
        family: &ColumnFamily,
        wanted: impl Iterator<Item = (usize, &'k [u8])>,
        mut options: ReadOptions,
        mut each: impl FnMut(usize, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        options.set_max_skippable_internal_keys(MAX_SKIPPED_MARKERS);
        // The iterator then gives up, as it does at an uncached block. A seek finds a row that exists at once.
        let check = |status: Result<(), rocksdb::Error>| match status {
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(()),
            status => self.check_corruption(status),
        };
        let mut stored = self.db.raw_iterator_cf_opt(family, options);
        for (at, key) in wanted {
            let mut steps = 0;
            while steps < MAX_STEPS_BEFORE_SEEK && stored.key().is_some_and(|stored| stored < key) {
                stored.next();
                steps += 1;
            }
            if stored.key().is_none_or(|stored| stored < key) {
                // Check for an error before the seek, which would clear it.
                check(stored.status())?;
                stored.seek(key);
            }
            if let Some((_, row)) = stored.item().filter(|(stored, _)| *stored == key) {
                each(at, row)?;
            }
        }
        check(stored.status())
    }
}

/// Returns true if `keys` are so far apart that a multi-get is cheaper than an iterator.
pub(super) fn is_scattered(keys: &[RowKey]) -> bool {
    let mains = || keys.iter().map(|key| key.revision().main);
    let (Some(first), Some(last)) = (mains().min(), mains().max()) else { return false };
    // A revision can have any number of rows. Counting those that lie between the keys needs the keys in order.
    let skipped = |pair: &[RowKey]| {
        let (one, next) = (pair[0].revision(), pair[1].revision());
        if one.main == next.main { next.sub - one.sub } else { next.sub }
    };
    let within_revisions: i64 = if keys.is_sorted() { keys.windows(2).map(skipped).sum() } else { 0 };
    (last - first + within_revisions) / i64::from(MAX_STEPS_BEFORE_SEEK) > keys.len() as i64
}

/// Copies rows that are read together into shared buffers. Such rows are usually freed together, and freeing few large
/// buffers is cheap.
struct RowArena {
    chunk: BytesMut,
    rows_left: usize,
}

impl RowArena {
    fn for_rows(rows: usize) -> Self {
        Self { chunk: BytesMut::new(), rows_left: rows }
    }

    fn copy(&mut self, row: &[u8]) -> Bytes {
        if self.chunk.capacity() < row.len() {
            let rest = self.rows_left.saturating_mul(row.len());
            let fills_large_chunk = rest > LARGE_CHUNK_BYTES / 2 && row.len() <= LARGE_CHUNK_BYTES / 4;
            let bytes = if fills_large_chunk { LARGE_CHUNK_BYTES } else { rest.min(MAX_SMALL_CHUNK_BYTES) };
            self.chunk = BytesMut::with_capacity(bytes.max(row.len()));
        }
        self.rows_left = self.rows_left.saturating_sub(1);
        self.chunk.extend_from_slice(row);
        self.chunk.split().freeze()
    }
}
