//! Durable file operations.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::Error;

pub fn create(path: &Path) -> Result<File, Error> {
    remove(path)?;
    File::options().write(true).create_new(true).mode(0o600).open(path).map_err(Error::file(path))
}

pub fn create_dir(path: &Path) -> Result<(), Error> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(Error::file(path))?;
    sync_parent(path)
}

/// Replaces a file atomically.
pub fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    let temporary = path.with_added_extension("tmp");
    let mut file = create(&temporary)?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(Error::file(&temporary))?;
    rename(&temporary, path)
}

pub fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    #[cfg(test)]
    crate::testing::crash_point().map_err(Error::file(from))?;
    fs::rename(from, to).map_err(Error::file(from))?;
    sync_parent(to)?;
    if from.parent() == to.parent() { Ok(()) } else { sync_parent(from) }
}

/// Moves a file or directory into `dir`, under the same name.
pub fn move_into(path: &Path, dir: &Path) -> Result<(), Error> {
    rename(path, &dir.join(path.file_name().unwrap_or_default()))
}

/// Removes a file or directory, if it exists.
pub fn remove(path: &Path) -> Result<(), Error> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::file(path)(error)),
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

pub fn sync_parent(path: &Path) -> Result<(), Error> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(parent).and_then(|parent| parent.sync_all()).map_err(Error::file(parent))
}
