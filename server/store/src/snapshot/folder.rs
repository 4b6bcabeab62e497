//! Manages the store's directory on disk.
//!
//! The rows are in the subdirectory `rows-<number>` with the highest number, so one rename replaces all of them. A directory
//! that contains a RocksDB database itself, such as a checkpoint, is opened in place.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_format::position::Position;
use quorate_machine::disk::Disk;

use crate::error::Error;

const PREFIX: &str = "rows-";
/// Marker file in a database that was installed from another member's snapshot. It contains the snapshot's applied
/// position.
const INSTALLED: &str = "INSTALLED";

pub struct Folder {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// `None` if the rows are in `root` itself.
    number: Option<u64>,
}

impl Folder {
    /// Finds the rows in `root`, or creates a directory for them. Deletes the files of an interrupted replacement.
    pub(crate) fn open(disk: Arc<dyn Disk>, root: &Path) -> Result<Self, Error> {
        disk.create_dir(root).map_err(Error::file(root))?;
        let names = disk.list(root).map_err(Error::file(root))?;
        let numbers: Vec<u64> = names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).collect();
        let newest = numbers.iter().copied().max();
        if newest.is_none() && names.iter().any(|name| name == "CURRENT") {
            return Ok(Self { disk, root: root.to_owned(), number: None });
        }
        let folder = Self { disk, root: root.to_owned(), number: Some(newest.unwrap_or(1)) };
        if newest.is_none() {
            let rows = folder.rows();
            folder.disk.create_dir(&rows).map_err(Error::file(rows))?;
        }
        // Fsync even if the database exists: the process that renamed it may have been killed before its fsync. Older
        // databases are deleted next, so a power loss could otherwise undo the rename and leave only a partly deleted
        // one.
        folder.sync(root)?;
        if let Some(parent) = root.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            folder.sync(parent)?;
        }
        for old in numbers.into_iter().filter(|number| Some(*number) != newest) {
            let old = folder.place(old);
            folder.disk.remove_dir_all(&old).map_err(Error::file(old))?;
        }
        Ok(folder)
    }

    /// Returns the directory of the current database.
    pub(crate) fn rows(&self) -> PathBuf {
        self.number.map_or_else(|| self.root.clone(), |number| self.place(number))
    }

    /// Returns the position of the last snapshot installed from another member, if any.
    pub(crate) fn installed(&self) -> Result<Option<Position>, Error> {
        let note = self.rows().join(INSTALLED);
        match self.disk.read(&note) {
            Ok(text) => Ok(String::from_utf8_lossy(&text).trim_end().parse().ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::file(note)(error)),
        }
    }

    /// Atomically replaces the database with the one in `from`, whose files must already be fsynced.
    pub(crate) fn adopt(&mut self, from: &Path, applied: Position) -> Result<(), Error> {
        let Some(number) = self.number else {
            return Err(Error::Folder(format!(
                "{} was opened in place and cannot be replaced; open the directory that holds the store",
                self.root.display()
            )));
        };
        let note = from.join(INSTALLED);
        let written = self.disk.write(&note, format!("{applied}\n").as_bytes());
        written.and_then(|file| file.sync_all()).map_err(Error::file(note))?;
        self.sync(from)?;
        let place = self.place(number + 1);
        self.disk.rename(from, &place).map_err(Error::file(place))?;
        self.sync(&self.root)?;
        self.number = Some(number + 1);
        Ok(())
    }

    fn place(&self, number: u64) -> PathBuf {
        self.root.join(format!("{PREFIX}{number}"))
    }

    fn sync(&self, folder: &Path) -> Result<(), Error> {
        self.disk.sync_dir(folder).map_err(Error::file(folder))
    }
}
