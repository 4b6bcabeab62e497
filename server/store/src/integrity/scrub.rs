//! Reads the whole store from disk, one part after the other, to find damage before the data is needed.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_machine::background::Slices;

use crate::Store;
use crate::backend::{Backend, Family};
use crate::error::Error;
use crate::options::Options;

/// Size of the cache for blocks. It is small, because each block is read once.
const CACHE_BYTES: usize = 1 << 20;
/// Space that the disk must have left. The copy keeps that of tables which the store doesn't need any more.
const SPARE_BYTES: u64 = 128 << 20;

/// A check of a store that is in use. It reads a copy that shares its files with the store, because the store's own cache would hide damage.
/// Dropping it removes the copy.
pub struct Scrub {
    store: Store,
    copy: Arc<dyn Backend>,
    folder: PathBuf,
    /// Number of families that were read completely.
    families_done: usize,
    /// Where the next part begins.
    from: Vec<u8>,
}

impl Store {
    /// Begins to check the store's files. `folder` must not exist. It holds the temporary copy. Returns an error if the disk is almost full.
    pub fn scrub(&self, folder: &Path) -> Result<Scrub, Error> {
        if !self.has_spare_space(folder) {
            return Err(Error::Folder("the disk has too little space for a check of the store".to_owned()));
        }
        let options = Options { cache_bytes: CACHE_BYTES, ..self.shared.options.clone() };
        let copied = self.checkpoint(folder).and_then(|_| options.engine.open_for_reading(folder, &options));
        let copy = copied.inspect_err(|error| {
            self.damage().note(error);
            // The next start deletes what remains.
            let _ = self.disk().remove_dir_all(folder);
        })?;
        Ok(Scrub { store: self.clone(), copy, folder: folder.to_owned(), families_done: 0, from: Vec::new() })
    }

    /// Checks that all rows can be read from disk, in the same way as a member that receives a snapshot. Records damage
    /// that it finds. `folder` must not exist. It holds a temporary copy of the store.
    pub fn verify(&self, folder: &Path) -> Result<(), Error> {
        let read = self.checkpoint(folder).and_then(|_| self.prepare(folder)).map(drop);
        self.disk().remove_dir_all(folder).map_err(Error::file(folder))?;
        read.inspect_err(|error| self.damage().note(error))
    }

    fn has_spare_space(&self, folder: &Path) -> bool {
        self.disk().has_room(folder.parent().unwrap_or(folder), SPARE_BYTES)
    }
}

impl Scrub {
    /// Reads rows of about `limit_bytes`. Returns whether to continue, which isn't so if the disk is almost full. Records damage that it finds as
    /// damage to the store.
    pub fn read(&mut self, limit_bytes: usize) -> Result<bool, Error> {
        if !self.store.has_spare_space(&self.folder) {
            return Ok(false);
        }
        let (mut left_bytes, mut slices) = (limit_bytes, Slices::begin());
        while let Some(family) = Family::ALL.get(self.families_done) {
            let mut next = None;
            let read = self.copy.scan(*family, &self.from, None, &mut |key, value| {
                if left_bytes == 0 {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                left_bytes = left_bytes.saturating_sub(key.len() + value.len());
                slices.part_done();
                ControlFlow::Continue(())
            });
            read.inspect_err(|error| self.store.damage().note(error))?;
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
        if let Err(error) = self.store.disk().remove_dir_all(&self.folder) {
            // The next start deletes the directory.
            tracing::warn!(%error, folder = %self.folder.display(), "cannot remove the copy of the store that was checked");
        }
    }
}
