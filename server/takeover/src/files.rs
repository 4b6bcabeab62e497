//! Durable file operations.
//!
//! Every change goes through a [`Disk`], so that tests can cut the power. Reads use the real file system, as RocksDB
//! and the bbolt reader do.

use std::fs;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_machine::disk::{self, Disk, File};

use crate::Error;

#[derive(Clone, Copy)]
pub struct Files<'a>(pub &'a dyn Disk);

impl Files<'_> {
    #[cfg(test)]
    pub const REAL: Files<'static> = Files(&disk::RealDisk { no_fsync: false });

    /// Creates an empty file. The caller fsyncs it and its directory.
    pub fn create(self, path: &Path) -> Result<FileWriter, Error> {
        self.remove(path)?;
        Ok(FileWriter { file: self.0.create_new(path).map_err(Error::file(path))?, offset: 0 })
    }

    pub fn create_dir(self, path: &Path) -> Result<(), Error> {
        self.0.create_dir(path).map_err(Error::file(path))?;
        self.sync_parent(path)
    }

    /// Replaces a file atomically.
    pub fn write(self, path: &Path, content: &[u8]) -> Result<(), Error> {
        let temporary = path.with_added_extension("tmp");
        let file = self.create(&temporary)?.file;
        file.write_all_at(content, 0).and_then(|()| file.sync_all()).map_err(Error::file(&temporary))?;
        self.rename(&temporary, path)
    }

    pub fn rename(self, from: &Path, to: &Path) -> Result<(), Error> {
        self.0.rename(from, to).map_err(Error::file(from))?;
        self.sync_parent(to)?;
        if from.parent() == to.parent() { Ok(()) } else { self.sync_parent(from) }
    }

    /// Moves a file or directory into `dir`, under the same name.
    pub fn move_into(self, path: &Path, dir: &Path) -> Result<(), Error> {
        self.rename(path, &dir.join(path.file_name().unwrap_or_default()))
    }

    /// Removes a file or directory, if it exists.
    pub fn remove(self, path: &Path) -> Result<(), Error> {
        match if path.is_dir() { self.0.remove_dir_all(path) } else { self.0.remove_file(path) } {
            Ok(()) => self.sync_parent(path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::file(path)(error)),
        }
    }

    pub fn sync_parent(self, path: &Path) -> Result<(), Error> {
        let parent = disk::parent(path);
        self.0.sync_dir(parent).map_err(Error::file(parent))
    }
}

/// Returns the paths in a directory, sorted. A missing directory counts as empty.
pub fn list(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(Error::file(dir))?,
    };
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>().map_err(Error::file(dir))?;
    paths.sort();
    Ok(paths)
}

pub fn with_extension(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, Error> {
    Ok(list(dir)?.into_iter().filter(|path| path.extension().is_some_and(|found| found == extension)).collect())
}

pub struct FileWriter {
    pub file: Arc<dyn File>,
    offset: u64,
}

impl Write for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all_at(bytes, self.offset)?;
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for FileWriter {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Start(offset) = to else { return Err(io::ErrorKind::Unsupported.into()) };
        self.offset = offset;
        Ok(offset)
    }
}
