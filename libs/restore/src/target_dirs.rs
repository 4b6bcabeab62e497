use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::{Error, Leftovers, sync_parent};

/// The data and WAL directories of a restore, locked against concurrent restores. Dropping this unlocks them, and
/// removes those that it created if they are still empty.
#[must_use = "the directories are locked only while this exists"]
pub struct TargetDirs {
    pub(crate) data_dir: PathBuf,
    /// `--wal-dir`, if set.
    pub(crate) wal_dir: Option<PathBuf>,
    /// Directories that this restore has created, outermost first.
    pub(crate) created: Vec<PathBuf>,
    locks: Vec<File>,
}

impl TargetDirs {
    /// Creates missing directories, locks them, and removes the leftovers of an interrupted restore. Never touches an
    /// existing member.
    pub fn lock(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Error> {
        let mut dirs = Self {
            data_dir: data_dir.to_owned(),
            wal_dir: wal_dir.map(Path::to_owned),
            created: Vec::new(),
            locks: Vec::new(),
        };
        for path in [Some(data_dir), wal_dir].into_iter().flatten() {
            dirs.create(path).map_err(|source| Error::CreateDir { path: path.to_owned(), source })?;
            dirs.lock_one(path)?;
        }
        let leftovers = Leftovers::find(data_dir, wal_dir);
        leftovers.remove().map_err(|(path, source)| Error::Leftover { path: path.to_owned(), source })?;
        Ok(dirs)
    }

    /// Creates the directory and its missing parents, accessible only to the owner, as etcd does.
    fn create(&mut self, dir: &Path) -> io::Result<()> {
        let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let missing: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();
        for dir in missing.into_iter().rev() {
            DirBuilder::new().mode(0o700).create(dir)?;
            self.created.push(dir.to_owned());
        }
        Ok(())
    }

    fn lock_one(&mut self, path: &Path) -> Result<(), Error> {
        let Ok(dir) = File::open(path) else { return Ok(()) };
        let id = |dir: &File| dir.metadata().map(|metadata| (metadata.dev(), metadata.ino())).ok();
        // `--wal-dir` may be the data directory itself, which is already locked.
        if self.locks.iter().any(|held| id(held) == id(&dir)) {
            return Ok(());
        }
        match dir.try_lock() {
            Err(TryLockError::WouldBlock) => Err(Error::Locked(path.to_owned())),
            // Some network file systems don't support `flock`.
            Ok(()) | Err(TryLockError::Error(_)) => {
                self.locks.push(dir);
                Ok(())
            }
        }
    }

    /// Fsyncs the parents of the created directories.
    pub(crate) fn sync_parents(&self) -> io::Result<()> {
        self.created.iter().try_for_each(|dir| sync_parent(dir))
    }
}

impl Drop for TargetDirs {
    fn drop(&mut self) {
        for dir in self.created.iter().rev() {
            // Fails if the directory has files, as after a complete restore.
            let _ = fs::remove_dir(dir);
        }
    }
}
