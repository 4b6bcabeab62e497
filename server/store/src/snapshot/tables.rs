//! Writes the key rows of an import as SST files. Threads compress and sync them, while the caller reads the next rows.

use std::{
    collections::VecDeque,
    path::PathBuf,
    thread::{self, JoinHandle},
};

use bytes::Bytes;

use crate::{backend::write_table, error::Error, kv::row::RowKey, options::Options};

/// Maximum number of SST files that are written at the same time: one is compressed while the disk syncs another one.
const AT_ONCE: usize = 2;

/// Writes the SST files of an import. Dropping it joins its threads, so that the directory can be removed.
pub(super) struct Tables {
    folder: PathBuf,
    options: Options,
    /// The paths of all SST files, in the order of their rows.
    paths: Vec<PathBuf>,
    /// Writer threads that haven't been joined yet, oldest first.
    threads: VecDeque<JoinHandle<Result<(), Error>>>,
}

impl Tables {
    pub(super) fn new(folder: PathBuf, options: Options) -> Self {
        Self { folder, options, paths: Vec::new(), threads: VecDeque::new() }
    }

    /// Starts writing an SST file. Waits while too many others are being written. Returns an error if one of them has failed.
    pub(super) fn write(&mut self, rows: Vec<(RowKey, Bytes)>) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        if self.threads.len() == AT_ONCE {
            self.wait_for_oldest()?;
        }
        let path = self.folder.join(format!("imported-{}.sst", self.paths.len()));
        self.paths.push(path.clone());
        let options = self.options.clone();
        let thread = thread::Builder::new().name("import".to_owned());
        let thread = thread.spawn(move || write_table(&path, &rows, &options));
        self.threads.push_back(thread.map_err(Error::file("import thread"))?);
        Ok(())
    }

    /// Waits until all SST files are written, and returns their paths.
    pub(super) fn finish(mut self) -> Result<Vec<PathBuf>, Error> {
        while !self.threads.is_empty() {
            self.wait_for_oldest()?;
        }
        Ok(std::mem::take(&mut self.paths))
    }

    fn wait_for_oldest(&mut self) -> Result<(), Error> {
        let Some(oldest) = self.threads.pop_front() else { return Ok(()) };
        oldest.join().unwrap_or_else(|_| Err(Error::Folder("an SST writer thread panicked".to_owned())))
    }
}

impl Drop for Tables {
    fn drop(&mut self) {
        for thread in self.threads.drain(..) {
            // The import has failed already.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::backend::{Family, Rocks, View};
    use crate::kv::revision::Revision;

    fn row(main: i64) -> (RowKey, Bytes) {
        (RowKey::put(Revision::new(main, 0)), Bytes::from(main.to_string()))
    }

    #[test]
    fn sst_files_written_in_parallel_are_ingested_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let (rows, options) = (folder.path().join("rows"), Options::default());
        let backend = Rocks::open(&rows, &options).unwrap();
        let mut tables = Tables::new(rows, options);
        for first in (2..12).step_by(2) {
            tables.write(vec![row(first), row(first + 1)]).unwrap();
        }
        backend.take_in(tables.finish().unwrap()).unwrap();
        let mut found = Vec::new();
        let mut take = |key: &[u8], _: &[u8]| {
            found.push(RowKey::parse(key).unwrap().revision().main);
            ControlFlow::Continue(())
        };
        backend.scan(Family::Key, &[], None, &mut take).unwrap();
        assert_eq!(found, (2..12).collect::<Vec<_>>());
    }

    #[test]
    fn finish_fails_when_rows_are_unsorted() {
        let folder = tempfile::tempdir().unwrap();
        let mut tables = Tables::new(folder.path().to_owned(), Options::default());
        tables.write(vec![row(3), row(2)]).unwrap();
        assert!(tables.finish().is_err());
    }
}
