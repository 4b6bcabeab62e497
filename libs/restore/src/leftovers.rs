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

use crate::dir::{sync, sync_parent};

/// Staging directory for the WAL, inside `--wal-dir`.
pub(crate) const WAL_STAGING_DIR: &str = "restoring";
/// Marker file in the staging directory that identifies the restored WAL segment. It is ignored once that directory is
/// renamed to `member`.
pub(crate) const WAL_MARKER: &str = "restored-log";
/// Exists at the root of many file systems, so it doesn't make a directory non-empty.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// The files that an interrupted restore has left in the data and WAL directories.
#[derive(Clone, Debug, Default)]
pub struct Leftovers {
    /// Paths to remove, in order. The staging directory comes last, because its marker file identifies the restored
    /// WAL. If the cleanup is interrupted, the next one still needs that file.
    paths: Vec<PathBuf>,
    /// The data directory and `--wal-dir`. One may be inside the other.
    dirs: Vec<PathBuf>,
}

impl Leftovers {
    /// Lists the leftovers without changing anything. There are none if the data directory already has a member.
    pub fn find(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        if exists(&data_dir.join(MEMBER)) { Self::default() } else { Self::find_unfinished(data_dir, wal_dir) }
    }

    /// Like [`find`](Self::find), but ignores an existing member. For cleaning up the caller's own failed restore.
    pub(crate) fn find_unfinished(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let staging_dir = data_dir.join(RESTORING);
        let wal_paths = wal_dir.map(|wal_dir| (segment_in(wal_dir), wal_dir.join(WAL_STAGING_DIR)));
        let mut paths = Vec::new();
        if let Some((segment, staged)) = wal_paths {
            if matches_wal_marker(&staging_dir, &segment) {
                paths.push(segment);
            }
            paths.push(staged);
        }
        paths.push(staging_dir);
        paths.retain(|path| exists(path));
        Self { paths, dirs: [Some(data_dir), wal_dir].into_iter().flatten().map(Path::to_owned).collect() }
    }

    /// Returns whether a directory is empty apart from these leftovers and `lost+found`.
    pub fn is_otherwise_empty(&self, dir: &Path) -> bool {
        let is_ignorable = |entry: fs::DirEntry| {
            let path = entry.path();
            entry.file_name() == LOST_AND_FOUND
                || self.paths.contains(&path)
                || self.dirs.iter().any(|dir| dir.starts_with(&path)) && self.is_otherwise_empty(&path)
        };
        fs::read_dir(dir).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_ignorable)))
    }

    /// Removes the leftovers. Stops at the first failure, and returns its path.
    pub(crate) fn remove(&self) -> Result<(), (&Path, io::Error)> {
        self.paths.iter().try_for_each(|path| remove(path).map_err(|error| (path.as_path(), error)))
    }
}

/// Removes a file or directory, and fsyncs its parent.
fn remove(path: &Path) -> io::Result<()> {
    let is_dir = fs::symlink_metadata(path)?.is_dir();
    if is_dir {
        fs::remove_dir_all(path)?
    } else {
        fs::remove_file(path)?
    }
    sync_parent(path)
}

/// Returns the path of the only segment of a new WAL.
pub(crate) fn segment_in(dir: &Path) -> PathBuf {
    dir.join(SegmentName::default().to_string())
}

/// Writes the marker file for `segment` into the staging directory `staging_dir`.
pub(crate) fn write_wal_marker(staging_dir: &Path, segment: &Path) -> io::Result<()> {
    let mut file = File::create(staging_dir.join(WAL_MARKER))?;
    file.write_all(fingerprint(segment)?.as_bytes())?;
    file.sync_all()?;
    sync(staging_dir)
}

fn matches_wal_marker(staging_dir: &Path, segment: &Path) -> bool {
    let marker = fs::read_to_string(staging_dir.join(WAL_MARKER));
    marker.is_ok_and(|marker| fingerprint(segment).is_ok_and(|found| found == marker))
}

/// Identifies a segment by size and mtime. Both survive a rename, but any write by a server changes the mtime.
fn fingerprint(segment: &Path) -> io::Result<String> {
    let metadata = fs::metadata(segment)?;
    Ok(format!("{} {} {}\n", metadata.len(), metadata.mtime(), metadata.mtime_nsec()))
}

pub(crate) fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}
