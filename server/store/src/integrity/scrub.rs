//! Scrubbing: reads the whole store incrementally to find silent corruption (bit rot) before the data is needed.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_machine::background::YieldTimer;

use crate::Store;
use crate::backend::{Backend, Family};
use crate::error::Error;
use crate::options::Options;

/// Size of the scrub's block cache. It is small because each block is read only once.
const CACHE_BYTES: usize = 1 << 20;
/// Free space that a scrub requires, because its checkpoint keeps obsolete SST files on disk.
const SPARE_BYTES: u64 = 128 << 20;

/// A scrub: a scan of the running store for corruption on disk. It opens a hard-linked checkpoint of the files, because
/// the store itself would serve cached blocks without reading the disk. Dropping it removes the checkpoint.
pub struct Scrub {
    store: Store,
    checkpoint: Arc<dyn Backend>,
    dir: PathBuf,
    /// Number of column families that were read completely.
    families_done: usize,
    /// The key at which the scan resumes.
    from: Vec<u8>,
}

impl Store {
    /// Starts a scrub with a temporary checkpoint in `dir`, which must not exist. Returns an error if the disk is
    /// almost full.
    pub fn scrub(&self, dir: &Path) -> Result<Scrub, Error> {
        if !self.has_spare_space(dir) {
            return Err(Error::Dir("not enough free disk space to scrub the store".to_owned()));
        }
        let options = Options { cache_bytes: CACHE_BYTES, ..self.shared.options.clone() };
        let copied = self.checkpoint(dir).and_then(|_| options.engine.open_read_only(dir, &options));
        let checkpoint = copied.inspect_err(|error| {
            self.corruption().report(error);
            // If this fails, the next startup deletes the directory.
            let _ = self.disk().remove_dir_all(dir);
        })?;
        Ok(Scrub { store: self.clone(), checkpoint, dir: dir.to_owned(), families_done: 0, from: Vec::new() })
    }

    /// Checks that all rows can be read from disk, in the same way as a member that receives a snapshot. Records
    /// corruption that it finds. `dir` must not exist. It holds a temporary copy of the store.
    pub fn verify(&self, dir: &Path) -> Result<(), Error> {
        let read = self.checkpoint(dir).and_then(|_| self.prepare(dir)).map(drop);
        self.disk().remove_dir_all(dir).map_err(Error::file(dir))?;
        read.inspect_err(|error| self.corruption().report(error))
    }

    fn has_spare_space(&self, dir: &Path) -> bool {
        self.disk().has_free_space(dir.parent().unwrap_or(dir), SPARE_BYTES)
    }
}

impl Scrub {
    /// Scans about `limit_bytes` of rows. Returns false when the scrub is complete or the disk is almost full. Reports
    /// corruption to the store's tracker.
    pub fn read(&mut self, limit_bytes: usize) -> Result<bool, Error> {
        if !self.store.has_spare_space(&self.dir) {
            return Ok(false);
        }
        let (mut left_bytes, mut yield_timer) = (limit_bytes, YieldTimer::start());
        while let Some(family) = Family::ALL.get(self.families_done) {
            let mut next = None;
            let read = self.checkpoint.scan(*family, &self.from, None, &mut |key, value| {
                if left_bytes == 0 {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                left_bytes = left_bytes.saturating_sub(key.len() + value.len());
                yield_timer.maybe_yield();
                ControlFlow::Continue(())
            });
            read.inspect_err(|error| self.store.corruption().report(error))?;
            if let Some(next) = next {
                self.from = next;
                return Ok(true);
            }
            self.families_done += 1;
            self.from.clear();
        }
        Ok(false)
    }
}

impl Drop for Scrub {
    fn drop(&mut self) {
        if let Err(error) = self.store.disk().remove_dir_all(&self.dir) {
            // The next startup deletes the directory.
            tracing::warn!(%error, folder = %self.dir.display(), "cannot remove the checkpoint of a scrub");
        }
    }
}
