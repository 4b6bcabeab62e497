//! File system abstraction with two implementations: the real file system, and an in-memory one that simulates crashes
//! and I/O errors.

mod memory;
mod real;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;

pub use memory::{Fault, MemoryDisk, Operation};
pub use real::RealDisk;

/// A file system. Creating, renaming and removing a file is durable only after a [`Disk::sync_dir`]
/// of its directory.
pub trait Disk: Send + Sync + 'static {
    /// Creates an empty file for reading and writing. Replaces an existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Creates a file that doesn't exist yet. Never follows a symbolic link.
    fn create_new(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        if self.exists(path) { Err(io::ErrorKind::AlreadyExists.into()) } else { self.create(path) }
    }
    /// Creates a hard link.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames a file or directory. Replaces an existing file or empty directory of the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and everything in it. Does nothing if it doesn't exist.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents. Does nothing if it exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns the names in a directory, in no particular order. If the directory doesn't exist, the error's kind is
    /// `NotFound`.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Fsyncs a directory. If the error's kind is `ResourceBusy`, no file descriptor was available. No fsync has run
    /// then, so a retry is safe.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns whether a file or directory exists. An I/O error counts as false.
    fn exists(&self, path: &Path) -> bool {
        let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { return false };
        self.list(dir).is_ok_and(|names| names.iter().any(|found| name == found.as_str()))
    }
    /// Returns whether a path is a symbolic link, even a dangling one.
    fn is_symlink(&self, _path: &Path) -> bool {
        false
    }
    /// Returns the time since the last modification, or zero if the disk doesn't track it.
    fn age(&self, _path: &Path) -> io::Result<Duration> {
        Ok(Duration::ZERO)
    }
    /// Locks a directory until the returned file is dropped. Returns an error of the kind `WouldBlock` if it's locked
    /// already, and `None` if locking isn't possible.
    fn lock(&self, _dir: &Path) -> io::Result<Option<std::fs::File>> {
        Ok(None)
    }
    /// Returns whether `bytes` more can be written before the disk counts as full.
    fn has_free_space(&self, _dir: &Path, _bytes: u64) -> bool {
        true
    }
    /// Returns how many bytes can be written before a write fails.
    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        Ok(u64::MAX)
    }
    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        let mut content = vec![0; file.size()? as usize];
        file.read_exact_at(&mut content, 0)?;
        Ok(content)
    }
    /// Writes a new file, or replaces an existing one. Doesn't sync it.
    fn write(&self, path: &Path, content: &[u8]) -> io::Result<Arc<dyn File>> {
        let file = self.create(path)?;
        file.write_all_at(content, 0)?;
        Ok(file)
    }
}

/// An open file that any thread can use. It stays readable after its removal.
pub trait File: Send + Sync + 'static {
    fn size(&self) -> io::Result<u64>;
    /// Reads into the buffer and returns the number of bytes read; 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Preallocates the file up to `size` (`fallocate`). Existing content is kept, and the rest reads as zeros.
    fn allocate(&self, size: u64) -> io::Result<()>;
    /// Writes out preallocated space, so that later fsyncs in it have no unwritten extent to convert. The range must
    /// hold only zeros. The file's content and size then stay the same, even on failure.
    fn prezero(&self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Asks the kernel to drop the clean pages from `offset` on from the page cache.
    fn evict_from(&self, _offset: u64) {}
    /// Makes the data durable, and the size if it changed.
    fn sync_data(&self) -> io::Result<()>;
    /// Makes the data and all metadata of the file durable.
    fn sync_all(&self) -> io::Result<()>;
    /// Reads until the buffer is full or the file ends. Returns the number of bytes read.
    fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
    /// Fills the buffer. If the file ends before that, the error's kind is `UnexpectedEof`.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if self.fill_at(buffer, offset)? == buffer.len() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

/// Returns true for `EIO`, which may be transient.
pub fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::IO.raw_os_error())
}

/// Returns the directory that contains `path`. For a bare file name, that is `.`.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
