//! The interface to the storage of rows. There are two implementations, on RocksDB and in memory, which pass the same tests.

mod memory;
mod rocks;

use std::{fmt, ops::ControlFlow, path::Path, sync::Arc};

use bytes::Bytes;
use quorate_machine::disk::Disk;

pub use memory::Memory;
pub(crate) use rocks::write_table;
pub use rocks::{MEMTABLE_BLOCK_BYTES, Rocks, RocksEngine};

use super::{error::Error, kv::row::RowKey, options::Options};

/// Keeps rows in directories of a disk. The default is [`RocksEngine`].
pub trait Engine: fmt::Debug + Send + Sync {
    /// Returns the disk with the directories.
    fn disk(&self) -> Arc<dyn Disk>;

    /// Opens the rows in `folder`, or creates them if they don't exist.
    fn open(&self, folder: &Path, options: &Options) -> Result<Arc<dyn Backend>, Error>;

    /// Opens the rows in `folder` without changing them.
    fn open_for_reading(&self, folder: &Path, options: &Options) -> Result<Arc<dyn Backend>, Error>;
}

/// A set of rows with its own keys. In RocksDB, this is a column family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Family {
    /// The history of keys: [`RowKey`] -> `mvccpb.KeyValue`.
    Key,
    /// Metadata about the store itself, see [`super::state::meta`].
    Meta,
    /// Lease id (8 bytes, big-endian) -> `leasepb.Lease`.
    Lease,
    /// Member id (8 bytes, big-endian) -> `membershippb.Attributes`.
    Members,
    /// Id of a removed member (8 bytes, big-endian) -> nothing. Member ids are never reused.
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

/// Changes that become readable and durable together.
#[derive(Debug, Default)]
pub struct Batch {
    /// New rows of [`Family::Key`], in key order.
    pub rows: Vec<(RowKey, Bytes)>,
    /// Rows of [`Family::Key`] that compaction removes.
    pub removed: Vec<RowKey>,
    /// Changes of the other families; `None` removes the row.
    pub others: Vec<(Family, Bytes, Option<Bytes>)>,
}

/// Receives the key and the value of a row, and returns whether to continue.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Read access to the rows.
pub trait View {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Returns the rows of [`Family::Key`] with these keys, in the same order. `None` stands for a missing row.
    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error>;

    /// Calls `each` for the rows with `from <= key` and, if `to` is given, `key < to`, in key order. Stops when `each`
    /// returns `Break`.
    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut Visit<'_>) -> Result<(), Error>;
}

/// Storage for rows. Reads through [`View`] see the latest writes.
pub trait Backend: View + Send + Sync {
    /// Returns a view of the current rows. Later writes don't change it.
    fn snapshot(&self) -> Box<dyn View + '_>;

    /// Waits until the disk has taken enough of the earlier writes, so that the next [`Backend::write`] doesn't have to wait.
    fn make_room(&self) -> Result<(), Error>;

    /// Writes the whole batch or nothing. The batch is durable only after [`Backend::flush`]. After a crash before
    /// that, the rows are as they were after some earlier batch. Never waits for space, because the caller may have locked
    /// the state.
    fn write(&self, batch: Batch) -> Result<(), Error>;

    /// Makes all earlier writes durable.
    fn flush(&self) -> Result<(), Error>;

    /// Returns the memory that a flush would free.
    fn unflushed_bytes(&self) -> u64 {
        0
    }

    /// Returns whether a flush is likely to find enough space on the disk.
    fn has_room_to_flush(&self) -> bool {
        true
    }

    /// Rewrites the files without rows that were deleted or overwritten.
    fn compact(&self) -> Result<(), Error>;

    /// Returns true if background work has failed since the backend was opened.
    fn has_failed(&self) -> bool {
        false
    }

    /// Returns the size of the files that aren't complete yet or are going to be deleted.
    fn temporary_bytes(&self) -> u64 {
        0
    }

    /// Makes a durable copy of the rows in `folder`, which must not exist. Returns the id of the copied database: if
    /// two copies have the same id, their tables of the same name are identical.
    fn checkpoint(&self, folder: &Path) -> Result<u64, Error>;

    /// Deletes the files once the last reader has finished. The caller must not open them again.
    fn discard(&self);
}
