//! The files of a restore that was killed, as the next one finds them.
//!
//! The data directory gets the name `member` in the last step, so until then the restore is unfinished. But the log may be on another volume,
//! where it has its final name one step earlier. A note beside the unfinished store says that this log belongs to it. Other logs are never
//! removed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_format::data_folder::{MEMBER, RESTORING};
use quorate_format::wal::SegmentName;

/// Directory in `--wal-dir` for the incomplete log.
pub(crate) const STAGED_LOG: &str = "restoring";
/// File beside the unfinished store that describes the log's segment. With the store, it gets into `member`, where it says nothing any
/// more.
pub(crate) const NOTE: &str = "restored-log";
/// Directory that the root of a file system has.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// What an unfinished restore has left in the directories of a new member.
#[derive(Clone, Debug, Default)]
pub struct Leftovers {
    /// In the order in which they must be removed. The note is in the last one, so that the next restore can continue an interrupted
    /// removal.
    paths: Vec<PathBuf>,
    /// The data directory, and the log's own directory. One of them can be in the other.
    folders: Vec<PathBuf>,
}

impl Leftovers {
    /// Finds them. Changes nothing. `wal_dir` is the log's directory if it isn't in `member`. Returns an empty list if the data directory has a
    /// member.
    pub fn find(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        if exists(&data_dir.join(MEMBER)) { Self::default() } else { Self::of_unfinished(data_dir, wal_dir) }
    }

    /// Finds them as [`find`](Self::find) does, for a restore that knows that it hasn't finished.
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

    /// Returns whether a directory has nothing else, except for what a volume always has.
    pub fn are_all_in(&self, folder: &Path) -> bool {
        let is_free = |entry: fs::DirEntry| {
            let path = entry.path();
            entry.file_name() == LOST_AND_FOUND
                || self.paths.contains(&path)
                || self.folders.iter().any(|folder| folder.starts_with(&path)) && self.are_all_in(&path)
        };
        fs::read_dir(folder).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_free)))
    }

    /// Removes them. Stops at the first one that can't be removed, and returns its path.
    pub(crate) fn remove(&self) -> Result<(), (&Path, io::Error)> {
        self.paths.iter().try_for_each(|path| remove(path).map_err(|error| (path.as_path(), error)))
    }
}

/// Removes a file or directory, and makes that durable.
fn remove(path: &Path) -> io::Result<()> {
    let is_folder = fs::symlink_metadata(path)?.is_dir();
    if is_folder {
        fs::remove_dir_all(path)?
    } else {
        fs::remove_file(path)?
    }
    sync(parent(path))
}

/// Returns the path of the only segment of a new log.
pub(crate) fn segment_in(folder: &Path) -> PathBuf {
    folder.join(SegmentName::default().to_string())
}

/// Records in the unfinished directory `store` that the log with this segment belongs to it.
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

/// Returns the segment's size and the time of its last change, which it keeps when it is renamed. A server changes the time.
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
