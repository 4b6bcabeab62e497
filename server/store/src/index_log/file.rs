//! Reads and appends the blocks of one index log.

use std::io;
use std::sync::Arc;

use quorate_machine::disk::File;
use quorate_machine::mark;
use twox_hash::XxHash3_64;

use super::block::{self, Decoder, Encoder, HEADER_BYTES, IndexedRow, Kind};
use super::{Head, LogDir, compaction_progress};
use crate::backend::{Backend, Batch};
use crate::error::Error;
use crate::kv::row::RowKey;
use crate::options::Options;

/// A block ends with the row that reaches this size.
pub(super) const BLOCK_BYTES: usize = 1 << 20;
/// A larger size in a header counts as corrupt, and isn't allocated.
const MAX_BLOCK_BYTES: u64 = 32 << 20;

pub(crate) struct LogFile {
    file: Arc<dyn File>,
    pub(super) head: Head,
    /// The last added row, even if it was removed since.
    pub last: Option<RowKey>,
    added: u64,
    removed: u64,
    /// The length at the last fsync.
    synced_bytes: u64,
}

impl LogFile {
    pub(super) fn create(dir: &LogDir, number: u64) -> io::Result<Self> {
        dir.disk.create_dir(&dir.path)?;
        let file = dir.disk.create(&dir.path.join(number.to_string()))?;
        dir.disk.sync_dir(&dir.path)?;
        Ok(Self::new(file, Head { number, ..Head::default() }))
    }

    fn new(file: Arc<dyn File>, head: Head) -> Self {
        Self { file, head, last: None, added: 0, removed: 0, synced_bytes: head.length }
    }

    /// Passes the logged rows of `backend` before `end` to `each`, in order. Returns `None` if there is no valid log. Any
    /// rows that `each` has got by then are still the first ones of `backend`.
    pub fn replay(
        dir: &LogDir,
        backend: &dyn Backend,
        options: &Options,
        end: Option<[u8; 8]>,
        mut each: impl FnMut(IndexedRow<'_>) -> Result<(), Error>,
    ) -> Result<Option<Self>, Error> {
        let progress = compaction_progress(backend, &Batch::default())?;
        let head = Head::read(backend)?.filter(|head| head.progress == progress);
        let opened = head.and_then(|head| Some((head, dir.disk.open(&dir.path.join(head.number.to_string())).ok()?)));
        let Some((head, file)) = opened else { return Ok(None) };
        let (mut log, mut failure) = (Self::new(file, head), None);
        // After a failed write, the log may have partial rows.
        let is_partial = |key: RowKey| end.is_some_and(|end| key.as_bytes() >= &end[..]);
        let read = log.visit_rows(options, |row| match is_partial(row.row_key) {
            true => Ok(()),
            false => each(row).map_err(|error| io::Error::other(failure.insert(error).to_string())),
        });
        match (failure, read) {
            (Some(error), _) => Err(error),
            (None, Ok(())) => Ok(Some(log).filter(|log| !log.last.is_some_and(is_partial))),
            (None, Err(error)) => {
                mark!("store: index log is unusable");
                tracing::warn!(%error, dir = %dir.path.display(), "reading all values, because the index log is unusable");
                Ok(None)
            }
        }
    }

    /// Visits the rows that weren't removed, and counts all. A row is visited only once its block is verified.
    fn visit_rows(
        &mut self,
        options: &Options,
        mut each: impl FnMut(IndexedRow<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut removed, mut hashes) = (Vec::new(), Vec::new());
        self.visit_blocks(|block, hash| {
            hashes.push(hash);
            let mut rows = Decoder::new(block).ok_or_else(corrupt)?;
            while rows.kind == Kind::Removed && !rows.is_empty() {
                if removed.len() == removed.capacity() && !(options.is_memory_free)(2 * size_of_val(&removed[..])) {
                    return Err(io::ErrorKind::OutOfMemory.into());
                }
                removed.push(rows.row_key().ok_or_else(corrupt)?);
            }
            Ok(())
        })?;
        if hashes.last().copied().unwrap_or_default() != self.head.hash {
            return Err(corrupt());
        }
        removed.sort_unstable();
        let (mut hashes, mut skipped) = (hashes.into_iter(), removed.iter().peekable());
        let (mut added, mut last) = (0, None);
        self.visit_blocks(|block, hash| {
            let mut rows = Decoder::new(block).filter(|_| hashes.next() == Some(hash)).ok_or_else(corrupt)?;
            while rows.kind == Kind::Added && !rows.is_empty() {
                let row = rows.row().ok_or_else(corrupt)?;
                (added, last) = (added + 1, Some(row.row_key));
                while skipped.next_if(|key| **key < row.row_key).is_some() {}
                if skipped.peek() != Some(&&row.row_key) {
                    each(row)?;
                }
            }
            Ok(())
        })?;
        (self.added, self.removed, self.last) = (added, removed.len() as u64, last);
        Ok(())
    }

    /// Visits each block with the hash of the file up to its end.
    fn visit_blocks(&self, mut each: impl FnMut(&[u8], u64) -> io::Result<()>) -> io::Result<()> {
        let (mut offset, mut hash, mut block) = (0, 0, Vec::new());
        while offset < self.head.length {
            let mut header = [0; HEADER_BYTES];
            self.file.read_exact_at(&mut header, offset)?;
            let size = block::size_bytes(header);
            if size > MAX_BLOCK_BYTES.min(self.head.length - offset) {
                return Err(corrupt());
            }
            block.resize(size as usize, 0);
            self.file.read_exact_at(&mut block, offset)?;
            (offset, hash) = (offset + size, XxHash3_64::oneshot_with_seed(hash, &block));
            each(&block, hash)?;
        }
        Ok(())
    }

    pub(super) fn append_added(&mut self, rows: Encoder) -> io::Result<()> {
        (self.added, self.last) = (self.added + rows.rows, rows.last.or(self.last));
        self.append(rows)
    }

    /// Ignores rows that aren't in the log yet.
    pub(super) fn append_removed(&mut self, removed: &[RowKey]) -> io::Result<()> {
        let (mut rows, mut logged) = (Encoder::new(Kind::Removed), removed.to_vec());
        logged.retain(|key| Some(*key) <= self.last);
        logged.sort_unstable();
        logged.into_iter().for_each(|key| rows.push_row_key(key));
        self.removed += rows.rows;
        self.append(rows)
    }

    fn append(&mut self, rows: Encoder) -> io::Result<()> {
        if rows.rows > 0 {
            let block = rows.finish();
            self.file.write_all_at(&block, self.head.length)?;
            self.head.length += block.len() as u64;
            self.head.hash = XxHash3_64::oneshot_with_seed(self.head.hash, &block);
        }
        // One large fsync would delay those of the WAL.
        if self.head.length - self.synced_bytes >= BLOCK_BYTES as u64 { self.sync() } else { Ok(()) }
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.synced_bytes = self.head.length;
        self.file.sync_data()
    }

    /// A start keeps the keys of all removed rows in memory, so they must stay few.
    pub(super) fn needs_rewrite(&self) -> bool {
        4 * self.removed > self.added
    }

    /// Copies the remaining rows to a new log.
    pub(super) fn rewrite(&mut self, dir: &LogDir, options: &Options) -> io::Result<Self> {
        let (mut new, mut rows) = (Self::create(dir, self.head.number + 1)?, Encoder::new(Kind::Added));
        self.visit_rows(options, |row| {
            rows.push(row);
            if rows.size_bytes() >= BLOCK_BYTES {
                new.append_added(std::mem::replace(&mut rows, Encoder::new(Kind::Added)))?;
            }
            Ok(())
        })?;
        new.append_added(rows)?;
        new.sync()?;
        Ok(new)
    }

    pub fn number(&self) -> u64 {
        self.head.number
    }
}

fn corrupt() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it doesn't match its checksum")
}
