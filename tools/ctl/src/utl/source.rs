//! Opens and locks the files that commands read.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_format::bbolt::Reader;
use quorate_format::data_dir::{self, FORMAT, MEMBER};
use quorate_format::error_chain;
use quorate_member::marker;

use super::failed;

const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Returns an error if a data directory has a format that this release doesn't know. Must be called before anything in
/// it is changed.
pub(super) fn check_format(data_dir: &Path) -> Result<(), String> {
    let path = data_dir.join(MEMBER).join(FORMAT);
    match fs::read(&path) {
        Ok(content) => data_dir::check_format(&content)
            .map_err(|error| format!("cannot use the data directory {}: {error}", data_dir.display())),
        Err(error) if is_missing(&error) => Ok(()),
        Err(error) => Err(format!("open {}: {}", path.display(), go::error_message(&error))),
    }
}

/// Locks a data directory so that no server can start on it until the returned files are closed. Creates no files, so
/// it works on a read-only file system.
pub(super) fn lock_member(data_dir: &Path, wal_dir: Option<&Path>, timeout: Duration) -> Result<Vec<File>, String> {
    let member = data_dir.join(MEMBER);
    let mut locks = Vec::new();
    // A server locks both the LOCK file and the WAL directory. Either may be missing.
    for path in [member.join("LOCK"), wal_dir.map_or_else(|| member.join("wal"), Path::to_owned)] {
        let file = match File::open(&path) {
            Err(error) if is_missing(&error) => continue,
            opened => opened.map_err(|error| format!("open {}: {}", path.display(), go::error_message(&error)))?,
        };
        match wait_for_lock(&file, File::try_lock_shared, timeout) {
            Ok(()) => locks.push(file),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                return Err(format!("{} is in use by another process: stop the member first", data_dir.display()));
            }
            // Some network file systems can't lock directories.
            Err(_) if path.is_dir() => {}
            Err(error) => return Err(format!("could not lock {}: {}", path.display(), go::error_message(&error))),
        }
    }
    Ok(locks)
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Opens a database for reading. Like bbolt, locks it against writers until the reader is dropped.
pub(super) fn open_database(path: &str, lock_timeout: Duration) -> Result<Reader, Failure> {
    fs::metadata(path).map_err(|error| failed(format!("stat {path}: {}", go::error_message(&error))))?;
    let file = open(path)?;
    wait_for_lock(&file, File::try_lock_shared, lock_timeout)
        .map_err(|error| failed(format!("could not lock {path}: {}", go::error_message(&error))))?;
    Reader::new(file).map_err(|error| failed(error_chain(&error)))
}

/// Opens a database that will be replaced. Locks it against all other processes until the file is closed.
pub(super) fn open_exclusively(path: &Path, lock_timeout: Duration) -> Result<File, String> {
    let shown = path.display();
    fs::metadata(path).map_err(|error| format!("stat {shown}: {}", go::error_message(&error)))?;
    let file = File::options().read(true).write(true).open(path);
    let file = file.map_err(|error| format!("open {shown}: {}", go::error_message(&error)))?;
    wait_for_lock(&file, File::try_lock, lock_timeout)
        .map_err(|error| format!("could not lock {shown}: {}", go::error_message(&error)))?;
    if is_same_inode(&file, path) { Ok(file) } else { Err(format!("another process has replaced {shown}: try again")) }
}

/// Returns whether `path` still refers to the open file. While this process waited for the file lock, another process
/// may have renamed a new database over it. Rewriting the old file would undo that process's changes.
fn is_same_inode(file: &File, path: &Path) -> bool {
    let id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
    matches!((file.metadata().map(id), fs::metadata(path).map(id)), (Ok(file), Ok(found)) if file == found)
}

pub(super) fn open(path: &str) -> Result<File, Failure> {
    if marker::is_marker(Path::new(path)) {
        return Err(failed(format!(
            "{path} is Quorate's marker file, and has no data. Take backups with `etcdctl snapshot save`"
        )));
    }
    File::open(Path::new(path)).map_err(|error| failed(format!("open {path}: {}", go::error_message(&error))))
}

/// Waits for a file lock. A `timeout` of zero waits forever.
fn wait_for_lock(file: &File, try_lock: fn(&File) -> Result<(), TryLockError>, timeout: Duration) -> io::Result<()> {
    let start = Instant::now();
    loop {
        match try_lock(file) {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if !timeout.is_zero() && start.elapsed() >= timeout => {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "timeout: a server or another tool has it open"));
            }
            Err(TryLockError::WouldBlock) => {
                #[allow(clippy::disallowed_methods, reason = "no runtime here: the process has nothing else to do")]
                std::thread::sleep(LOCK_RETRY_INTERVAL);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_replaced_by_lock_holder_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let [path, new] = ["db", "db.tmp.1"].map(|name| dir.path().join(name));
        fs::write(&path, "old").unwrap();
        let old = open_exclusively(&path, Duration::from_millis(1)).unwrap();
        assert!(is_same_inode(&old, &path));
        fs::write(&new, "new").unwrap();
        fs::rename(&new, &path).unwrap();
        assert!(!is_same_inode(&old, &path));
    }

    #[test]
    fn open_times_out_while_writer_holds_lock() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().lock().unwrap();
        let path = file.path().to_str().unwrap();
        let failure = open_database(path, Duration::from_millis(1)).unwrap_err();
        assert!(failure.message().contains("timeout"), "{}", failure.message());
    }
}
