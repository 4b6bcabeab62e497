//! The storage backend interface. Its two implementations, RocksDB and in-memory, pass the same tests.

mod memory;
mod rewind;
mod rocks;
mod settings;

use std::fmt;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
pub use memory::MemoryBackend;
use quorate_machine::disk::Disk;
use quorate_machine::full_disk::{CompactionSpace, DiskSpace};
pub use rewind::rewind;
pub(crate) use rocks::write_sst_file;
pub use rocks::{RocksBackend, RocksEngine};
pub use settings::MEMTABLE_BLOCK_BYTES;

use super::error::Error;
use super::kv::row::RowKey;
use super::options::Options;

/// A storage engine, which opens a [`Backend`] in a directory. The default is [`RocksEngine`].
pub trait Engine: fmt::Debug + Send + Sync {
    /// Returns the file system that the engine uses.
    fn disk(&self) -> Arc<dyn Disk>;

    /// Opens the database in `dir`, creating it if necessary.
    fn open(&self, dir: &Path, options: &Options) -> Result<Arc<dyn Backend>, Error>;

    /// Opens the database in `dir` read-only.
    fn open_read_only(&self, dir: &Path, options: &Options) -> Result<Arc<dyn Backend>, Error>;
}

/// A RocksDB column family, the counterpart of a bucket in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Family {
    /// The history of keys: [`RowKey`] -> `mvccpb.KeyValue`.
    Key,
    /// Metadata about the store itself, see [`super::state::meta`].
    Meta,
    /// Lease ID (8 bytes, big-endian) -> `leasepb.Lease`.
    Lease,
    /// Member ID (8 bytes, big-endian) -> `membershippb.Attributes`.
    Members,
    /// ID of a removed member (8 bytes, big-endian) -> nothing. Member IDs are never reused.
    MembersRemoved,
    /// `etcdserverpb.AlarmMember` -> nothing.
    Alarm,
    /// Metadata about authentication, see [`super::auth`].
    Auth,
    /// Name -> `authpb.Role`.
    AuthRoles,
    /// Name -> `authpb.User`.
    AuthUsers,
}

impl Family {
    pub const ALL: [Self; 9] = [
        Self::Key,
        Self::Meta,
        Self::Lease,
        Self::Members,
        Self::MembersRemoved,
        Self::Alarm,
        Self::Auth,
        Self::AuthRoles,
        Self::AuthUsers,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Meta => "meta",
            Self::Lease => "lease",
            Self::Members => "members",
            Self::MembersRemoved => "members_removed",
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::AuthRoles => "auth_roles",
            Self::AuthUsers => "auth_users",
        }
    }
}

/// An atomic write batch.
#[derive(Debug, Default)]
pub struct Batch {
    /// New rows of [`Family::Key`], in key order.
    pub rows: Vec<(RowKey, Bytes)>,
    /// Rows of [`Family::Key`] that compaction removes.
    pub removed: Vec<RowKey>,
    /// Changes of all other rows; `None` removes the row.
    pub others: Vec<(Family, Bytes, Option<Bytes>)>,
}

impl Batch {
    /// Returns an upper bound of the encoded size.
    fn bytes(&self) -> usize {
        /// Covers the batch's header, and a row's type, column family and lengths.
        const HEADER_BYTES: usize = 12;
        let rows = self.rows.iter().map(|(key, value)| key.as_bytes().len() + value.len());
        let removed = self.removed.iter().map(|key| key.as_bytes().len());
        let others = self.others.iter().map(|(_, key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
        HEADER_BYTES + rows.chain(removed).chain(others).map(|bytes| HEADER_BYTES + bytes).sum::<usize>()
    }
}

/// Receives the key and the value of a row, and returns whether to continue.
pub type RowVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Receives the size of a row. An error ends the read.
pub type SizeCheck<'a> = dyn Fn(usize) -> Result<(), Error> + 'a;

/// Read access to the backend's key-value pairs, by column family.
pub trait View: Send + Sync {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Returns the rows of [`Family::Key`] with these keys, in the same order. `None` stands for a missing row.
    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error>;

    /// Like [`View::rows`], with a check of each row. A snapshot that copies rows must check as it goes.
    fn checked_rows(&self, keys: &[RowKey], check: &SizeCheck<'_>) -> Result<Vec<Option<Bytes>>, Error> {
        let rows = self.rows(keys)?;
        rows.iter().flatten().try_for_each(|row| check(row.len()))?;
        Ok(rows)
    }

    /// Like [`View::rows`], for one page of a read that is too large to be cached.
    fn streamed_rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        self.rows(keys)
    }

    /// Calls `each` for the rows with `from <= key` and, if `to` is given, `key < to`, in key order. Stops when `each`
    /// returns `Break`.
    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error>;
}

/// Like [`View::scan`], but stops at the first error of `each` and returns it.
pub(crate) fn try_scan<E: From<Error>>(
    view: &(impl View + ?Sized),
    family: Family,
    from: &[u8],
    to: Option<&[u8]>,
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut failure = None;
    view.scan(family, from, to, &mut |key, value| match each(key, value) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => {
            failure = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failure.map_or(Ok(()), Err)
}

/// Storage for rows. Reads through [`View`] see the latest writes.
pub trait Backend: View {
    /// Like [`View::scan`], for a caller that expects to stop after `expected_bytes`.
    fn scan_part(
        &self,
        family: Family,
        from: &[u8],
        to: Option<&[u8]>,
        _expected_bytes: usize,
        each: &mut RowVisitor<'_>,
    ) -> Result<(), Error> {
        self.scan(family, from, to, each)
    }

    /// Returns a view of the current rows. Later writes don't change it.
    fn snapshot(&self) -> Box<dyn View + '_>;

    /// Like [`View::rows`], but returns `None` unless all rows are quickly found in memory. A backend with files must
    /// override it.
    fn cached_rows(&self, keys: &[RowKey]) -> Option<Vec<Bytes>> {
        self.rows(keys).ok()?.into_iter().collect()
    }

    /// Returns whether every SST file has the size that the `MANIFEST` records. Opening a database may skip some files.
    fn has_all_sst_files(&self) -> bool {
        true
    }

    /// Blocks during a write stall (backpressure from flushes and compactions), so that the next [`Backend::write`]
    /// doesn't block.
    fn wait_writable(&self) -> Result<(), Error>;

    /// Writes the batch atomically. It is durable only after [`Backend::flush`]; a crash before that rolls back to an
    /// earlier batch. Never waits for free space, because the caller may hold the state lock.
    fn write(&self, batch: Batch) -> Result<(), Error>;

    /// Makes all earlier writes durable.
    fn flush(&self) -> Result<(), Error>;

    /// Returns the memory of the memtables, which grows in steps of [`MEMTABLE_BLOCK_BYTES`].
    fn unflushed_bytes(&self) -> u64 {
        0
    }

    /// Returns the memory of the block cache.
    fn cached_bytes(&self) -> usize {
        0
    }

    /// Adopts the sizes of the block cache and the memtables. They shrink as they are used.
    fn resize(&self, _options: &Options) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the bytes written to the memtables since the backend was opened.
    fn written_bytes(&self) -> u64 {
        0
    }

    /// Returns whether a flush is likely to find enough space on the disk.
    fn has_space_to_flush(&self) -> bool {
        true
    }

    /// Returns the size and the free space of the disk, if they are known.
    fn disk_space(&self) -> Option<DiskSpace> {
        None
    }

    /// Rewrites the files without rows that were deleted or overwritten.
    fn compact(&self) -> Result<(), Error>;

    /// Returns true if background work has failed since the backend was opened.
    fn has_background_errors(&self) -> bool {
        false
    }

    fn compaction_space(&self) -> CompactionSpace {
        CompactionSpace::default()
    }

    /// Creates a durable checkpoint in `dir`, which must not exist. Returns an ID of this database. If two checkpoints
    /// have the same ID, their SST files with equal names have equal content.
    fn checkpoint(&self, dir: &Path) -> Result<u64, Error>;

    /// Deletes the files once the last reader has finished. The caller must not open them again.
    fn discard(&self);
}
