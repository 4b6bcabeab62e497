//! Manages the store's directory on disk.
//!
//! The database is in the subdirectory `rows-<number>` with the highest number, so one rename replaces it atomically. A
//! directory that contains a RocksDB database itself, such as a checkpoint, is opened in place. `rows-0` is no
//! database, but has the [index log](crate::index_log).

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_format::position::Position;
use quorate_machine::disk::Disk;
use quorate_machine::mark;

use crate::error::Error;
use crate::index_log::LogDir;

const PREFIX: &str = "rows-";
/// Marker file in a database that was installed from another member's snapshot. It contains the snapshot's applied
/// position.
const INSTALLED: &str = "INSTALLED";

pub struct StoreDir {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// The suffix of the current `rows-<number>` subdirectory. `None` if the database is in `root` itself.
    number: Option<u64>,
}

impl StoreDir {
    /// Finds the current database in `root`, or creates a directory for it. Deletes older databases left by an
    /// interrupted snapshot installation.
    pub(crate) fn open(disk: Arc<dyn Disk>, root: &Path) -> Result<Self, Error> {
        disk.create_dir(root).map_err(Error::file(root))?;
        let names = disk.list(root).map_err(Error::file(root))?;
        let numbers = numbers(&*disk, root, &names);
        let newest = numbers.iter().copied().max();
        if newest.is_none() && names.iter().any(|name| name == "CURRENT") {
            return Ok(Self { disk, root: root.to_owned(), number: None });
        }
        let dir = Self { disk, root: root.to_owned(), number: Some(newest.unwrap_or(1)) };
        if newest.is_none() {
            let rows = dir.db_path();
            dir.disk.create_dir(&rows).map_err(Error::file(rows))?;
        }
        // Make the newest database's name durable before the older databases are deleted. A previous process may have
        // renamed a snapshot into place and been killed before its fsync. A power loss could then undo that rename and
        // leave only a partly deleted old database.
        dir.sync(root)?;
        if let Some(parent) = root.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            dir.sync(parent)?;
        }
        for old in numbers.into_iter().filter(|number| Some(*number) != newest) {
            mark!("store: replaced database is removed at startup");
            let old = dir.numbered_path(old);
            dir.disk.remove_dir_all(&old).map_err(Error::file(old))?;
        }
        Ok(dir)
    }

    /// Returns the directory of the current database in `root`. Unlike [`StoreDir::open`], changes nothing.
    pub(crate) fn find_db_path(disk: Arc<dyn Disk>, root: &Path) -> Result<PathBuf, Error> {
        let number = numbers(&*disk, root, &disk.list(root).map_err(Error::file(root))?).into_iter().max();
        Ok(Self { disk, root: root.to_owned(), number }.db_path())
    }

    /// Returns the directory of the current database.
    pub(crate) fn db_path(&self) -> PathBuf {
        self.number.map_or_else(|| self.root.clone(), |number| self.numbered_path(number))
    }

    /// Returns `None` for a database that was opened in place, or is in the log's directory.
    pub(crate) fn index_log(&self) -> Option<LogDir> {
        self.number
            .filter(|number| *number > 0)
            .map(|_| LogDir { disk: self.disk.clone(), path: self.numbered_path(0) })
    }

    /// Returns the position of the last snapshot installed from another member, if any.
    pub(crate) fn installed_snapshot(&self) -> Result<Option<Position>, Error> {
        let marker = self.db_path().join(INSTALLED);
        match self.disk.read(&marker) {
            Ok(content) => Ok(String::from_utf8_lossy(&content).trim_end().parse().ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::file(marker)(error)),
        }
    }

    /// Atomically replaces the database with the one in `from`, whose files must already be fsynced.
    pub(crate) fn install(&mut self, from: &Path, applied: Position) -> Result<(), Error> {
        let Some(number) = self.number else {
            return Err(Error::Dir(format!(
                "{} was opened in place and cannot be replaced; open the directory that holds the store",
                self.root.display()
            )));
        };
        let marker = from.join(INSTALLED);
        let written = self.disk.write(&marker, format!("{applied}\n").as_bytes());
        written.and_then(|file| file.sync_all()).map_err(Error::file(marker))?;
        self.sync(from)?;
        // The snapshot may stem from this store, and still name its log.
        self.index_log().iter().for_each(|index_log| index_log.clear(None));
        let target = self.numbered_path(number + 1);
        self.disk.rename(from, &target).map_err(Error::file(target))?;
        self.sync(&self.root)?;
        self.number = Some(number + 1);
        Ok(())
    }

    fn numbered_path(&self, number: u64) -> PathBuf {
        self.root.join(format!("{PREFIX}{number}"))
    }

    fn sync(&self, dir: &Path) -> Result<(), Error> {
        self.disk.sync_dir(dir).map_err(Error::file(dir))
    }
}

/// Returns the numbers of the databases. An earlier release creates one in `rows-0` if it finds only that directory.
fn numbers(disk: &dyn Disk, root: &Path, names: &[String]) -> Vec<u64> {
    let databases = names.iter().filter_map(|name| Some((name.strip_prefix(PREFIX)?.parse().ok()?, root.join(name))));
    databases
        .filter(|(number, dir)| *number > 0 || disk.exists(&dir.join("CURRENT")))
        .map(|(number, _)| number)
        .collect()
}
