//! The index log: the rows of [`Family::Key`] without their values, so that a large store opens without reading those.
//!
//! The compaction thread appends the rows that were added or removed. The write batch that removes rows also updates
//! [`Head`], which names a prefix of the file by its length and hash. So after a crash, that prefix matches the rows
//! that RocksDB has kept. Later rows are read from RocksDB, and so are all rows if the prefix is missing or corrupt.
//!
//! Earlier releases remove rows without logging that. But they first delete the log's directory, whose name is that of
//! a replaced database.
//!
//! - [`block`]: the file's format. [`file`]: reads and appends blocks. [`writer`]: decides what to append.

mod block;
mod file;
mod writer;

use std::path::PathBuf;
use std::sync::Arc;

pub(crate) use block::IndexedRow;
use bytes::Bytes;
pub(crate) use file::LogFile;
use quorate_machine::disk::Disk;
use twox_hash::XxHash3_64;
pub(crate) use writer::LogWriter;

use crate::backend::{Backend, Batch, Family};
use crate::error::Error;
use crate::state::meta;

/// The row [`meta::INDEX_LOG`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Head {
    /// Names the file. A rewritten log gets the next one.
    number: u64,
    length: u64,
    hash: u64,
    /// See [`compaction_progress`].
    progress: u64,
}

impl Head {
    fn read(backend: &dyn Backend) -> Result<Option<Self>, Error> {
        let row = backend.get(Family::Meta, meta::INDEX_LOG.as_bytes())?.unwrap_or_default();
        let (&[number, length, hash, progress], []) = row.as_chunks() else { return Ok(None) };
        let [number, length, hash, progress] = [number, length, hash, progress].map(u64::from_be_bytes);
        Ok(Some(Self { number, length, hash, progress }))
    }

    /// Returns the change that stores `head`, or removes the row.
    fn change(head: Option<Self>) -> (Family, Bytes, Option<Bytes>) {
        let words = head.map(|head| [head.number, head.length, head.hash, head.progress].map(u64::to_be_bytes));
        (Family::Meta, meta::INDEX_LOG.into(), words.map(|words| words.concat().into()))
    }
}

/// Returns a hash of the rows that record how far compaction has got, as they are after `batch`. It shows whether other
/// software has removed rows, even in a compaction that it didn't finish.
fn compaction_progress(backend: &dyn Backend, batch: &Batch) -> Result<u64, Error> {
    [meta::FINISHED, meta::SPAN].into_iter().try_fold(0, |hash, name| {
        let row = match batch.others.iter().find(|(family, key, _)| *family == Family::Meta && key == name) {
            Some((.., row)) => row.clone(),
            None => backend.get(Family::Meta, name.as_bytes())?,
        };
        Ok(XxHash3_64::oneshot_with_seed(hash, &row.unwrap_or_default()))
    })
}

/// The directory of the index log.
#[derive(Clone)]
pub(crate) struct LogDir {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
}

impl std::fmt::Debug for LogDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.fmt(f)
    }
}

impl LogDir {
    /// Removes all logs but that with the number `kept`. A failure only wastes space.
    pub fn clear(&self, kept: Option<u64>) {
        let names = self.disk.list(&self.path).unwrap_or_default();
        for name in names.iter().filter(|name| name.parse().is_ok_and(|number| Some(number) != kept)) {
            if let Err(error) = self.disk.remove_file(&self.path.join(name)) {
                tracing::warn!(%error, dir = %self.path.display(), "cannot remove an obsolete index log");
            }
        }
    }
}
