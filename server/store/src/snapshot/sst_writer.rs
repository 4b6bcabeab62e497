//! Writes the key rows of an import as SST files. Threads compress and sync them, while the caller reads the next rows.

use std::{
    collections::VecDeque,
    path::PathBuf,
    thread::{self, JoinHandle},
};

use bytes::Bytes;

use crate::{backend::write_sst_file, error::Error, kv::row::RowKey, options::Options};

/// Maximum number of SST files that are written at the same time: one is compressed while the disk syncs another one.
const MAX_THREADS: usize = 2;

/// Writes the SST files of an import. Dropping it joins its threads, so that the directory can be removed.
pub(super) struct SstWriter {
    dir: PathBuf,
    options: Options,
    /// The paths of all SST files, in the order of their rows.
    paths: Vec<PathBuf>,
    /// Writer threads that haven't been joined yet, oldest first.
    threads: VecDeque<JoinHandle<Result<(), Error>>>,
}

impl SstWriter {
    pub(super) fn new(dir: PathBuf, options: Options) -> Self {
        Self { dir, options, paths: Vec::new(), threads: VecDeque::new() }
    }

    /// Starts writing an SST file. Waits while too many others are being written. Returns an error if one of them has
    /// failed.
    pub(super) fn write(&mut self, rows: Vec<(RowKey, Bytes)>) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        if self.threads.len() == MAX_THREADS {
            self.wait_for_oldest()?;
        }
        let path = self.dir.join(format!("imported-{}.sst", self.paths.len()));
        self.paths.push(path.clone());
        let options = self.options.clone();
        let thread = thread::Builder::new().name("import".to_owned());
        let thread = thread.spawn(move || write_sst_file(&path, &rows, &options));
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
        oldest.join().unwrap_or_else(|_| Err(Error::Dir("an SST writer thread panicked".to_owned())))
    }
}

impl Drop for SstWriter {
    fn drop(&mut self) {
        for thread in self.threads.drain(..) {
            // Threads remain only if the import has already failed, so their results don't matter.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::backend::{Family, RocksBackend, View};
    use crate::kv::revision::Revision;

    fn row(main: i64) -> (RowKey, Bytes) {
        (RowKey::put(Revision::new(main, 0)), Bytes::from(main.to_string()))
    }

    #[test]
    fn sst_files_written_in_parallel_are_ingested_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let (rows, options) = (dir.path().join("rows"), Options::default());
        let backend = RocksBackend::open(&rows, &options).unwrap();
        let mut writer = SstWriter::new(rows, options);
        for first in (2..12).step_by(2) {
            writer.write(vec![row(first), row(first + 1)]).unwrap();
        }
        backend.ingest_sst_files(writer.finish().unwrap()).unwrap();
        let mut found = Vec::new();
        let mut collect = |key: &[u8], _: &[u8]| {
            found.push(RowKey::parse(key).unwrap().revision().main);
            ControlFlow::Continue(())
        };
        backend.scan(Family::Key, &[], None, &mut collect).unwrap();
        assert_eq!(found, (2..12).collect::<Vec<_>>());
    }

    #[test]
    fn finish_fails_when_rows_are_unsorted() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = SstWriter::new(dir.path().to_owned(), Options::default());
        writer.write(vec![row(3), row(2)]).unwrap();
        assert!(writer.finish().is_err());
    }
}
