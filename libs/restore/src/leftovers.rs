//! Finds and removes the leftovers of an interrupted restore.
//!
//! A restore commits by renaming its staging directory to `member`. A WAL on another volume is renamed into place one
//! step earlier, so a marker file in the staging directory records that the WAL belongs to this restore. No other WAL
//! is ever removed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_format::data_dir::{MEMBER, RESTORING};
use quorate_format::wal::SegmentName;

/// Staging directory for the WAL, inside `--wal-dir`.
pub(crate) const STAGED_LOG: &str = "restoring";
/// Marker file in the staging directory that identifies the restored WAL segment. It is ignored once that directory is
/// renamed to `member`.
pub(crate) const NOTE: &str = "restored-log";
/// Exists at the root of many file systems, so it doesn't make a directory non-empty.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// The files that an interrupted restore has left in the data and WAL directories.
#[derive(Clone, Debug, Default)]
pub struct Leftovers {
    /// In removal order. The directory with the marker file is last, so that an interrupted cleanup can be resumed.
    paths: Vec<PathBuf>,
    /// The data directory and `--wal-dir`. One may be inside the other.
    folders: Vec<PathBuf>,
}

impl Leftovers {
    /// Lists the leftovers without changing anything. There are none if the data directory already has a member.
    pub fn find(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        if exists(&data_dir.join(MEMBER)) { Self::default() } else { Self::of_unfinished(data_dir, wal_dir) }
    }

    /// Like [`find`](Self::find), but ignores an existing member. For cleaning up the caller's own failed restore.
    pub(crate) fn of_unfinished(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let store = data_dir.join(RESTORING);
        let log = wal_dir.map(|wal_dir| (segment_in(wal_dir), wal_dir.join(STAGED_LOG)));
        let mut paths = Vec::new();
        if let Some((segment, staged)) = log {
            if is_noted(&store, &segment) {
                paths.push(segment);
            }
            paths.push(staged);
        }
        paths.push(store);
        paths.retain(|path| exists(path));
        Self { paths, folders: [Some(data_dir), wal_dir].into_iter().flatten().map(Path::to_owned).collect() }
    }

    /// Returns whether a directory is empty apart from these leftovers and `lost+found`.
    pub fn are_all_in(&self, folder: &Path) -> bool {
        let is_free = |entry: fs::DirEntry| {
            let path = entry.path();
            entry.file_name() == LOST_AND_FOUND
                || self.paths.contains(&path)
                || self.folders.iter().any(|folder| folder.starts_with(&path)) && self.are_all_in(&path)
        };
        fs::read_dir(folder).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_free)))
    }

    /// Removes the leftovers. Stops at the first failure, and returns its path.
    pub(crate) fn remove(&self) -> Result<(), (&Path, io::Error)> {
        self.paths.iter().try_for_each(|path| remove(path).map_err(|error| (path.as_path(), error)))
    }
}

/// Removes a file or directory, and fsyncs its parent.
fn remove(path: &Path) -> io::Result<()> {
    let is_folder = fs::symlink_metadata(path)?.is_dir();
    if is_folder {
        fs::remove_dir_all(path)?
    } else {
        fs::remove_file(path)?
    }
    sync(parent(path))
}

/// Returns the path of the only segment of a new WAL.
pub(crate) fn segment_in(folder: &Path) -> PathBuf {
    folder.join(SegmentName::default().to_string())
}

/// Writes the marker file for `segment` into the staging directory `store`.
pub(crate) fn note(store: &Path, segment: &Path) -> io::Result<()> {
    let mut file = File::create(store.join(NOTE))?;
    file.write_all(describe(segment)?.as_bytes())?;
    file.sync_all()?;
    sync(store)
}

fn is_noted(store: &Path, segment: &Path) -> bool {
    let note = fs::read_to_string(store.join(NOTE));
    note.is_ok_and(|note| describe(segment).is_ok_and(|found| found == note))
}

/// Identifies a segment by size and mtime. Both survive a rename, but any write by a server changes the mtime.
fn describe(segment: &Path) -> io::Result<String> {
    let about = fs::metadata(segment)?;
    Ok(format!("{} {} {}\n", about.len(), about.mtime(), about.mtime_nsec()))
}

pub(crate) fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

pub(crate) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
