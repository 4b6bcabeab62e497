//! The operating system's file system.

use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use rustix::fs::{Advice, FallocateFlags};
use rustix::io::Errno;

use super::{Disk, File, parent};
use crate::full_disk;
use crate::threads::debug_assert_may_block;

/// The real file system. As in etcd, files are accessible only to their owner.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk {
    /// Turns fsync into a no-op. Written data then survives a process crash, but not a power loss.
    pub no_fsync: bool,
}

const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

const PAGE_BYTES: u64 = 4096;
/// Size of the largest folio in the page cache, with 4 KiB pages.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

impl Disk for RealDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        debug_assert_may_block();
        let file =
            fs::OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(FILE_MODE).open(path)?;
        Ok(Arc::new(RealFile { file, no_fsync: self.no_fsync }))
    }

    fn create_new(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        debug_assert_may_block();
        let file = fs::OpenOptions::new().read(true).write(true).create_new(true).mode(FILE_MODE).open(path)?;
        Ok(Arc::new(RealFile { file, no_fsync: self.no_fsync }))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        debug_assert_may_block();
        fs::hard_link(from, to)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        debug_assert_may_block();
        let file = fs::OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Arc::new(RealFile { file, no_fsync: self.no_fsync }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        debug_assert_may_block();
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        debug_assert_may_block();
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        debug_assert_may_block();
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        debug_assert_may_block();
        let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
        let missing = path.ancestors().skip(1).take_while(is_missing).count();
        fs::DirBuilder::new().recursive(true).mode(DIR_MODE).create(path)?;
        // Fsync the directory entries of newly created ancestors. The caller fsyncs the entry of `path` itself, but
        // doesn't know which ancestors are new.
        path.ancestors().skip(1).take(missing).try_for_each(|dir| self.sync_dir(parent(dir)))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        debug_assert_may_block();
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        debug_assert_may_block();
        if self.no_fsync {
            return Ok(());
        }
        match fs::File::open(dir) {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                Err(io::Error::new(io::ErrorKind::ResourceBusy, error))
            }
            opened => opened?.sync_all(),
        }
    }

    fn exists(&self, path: &Path) -> bool {
        debug_assert_may_block();
        path.exists()
    }

    fn is_symlink(&self, path: &Path) -> bool {
        debug_assert_may_block();
        path.is_symlink()
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        debug_assert_may_block();
        fs::read(path)
    }

    fn age(&self, path: &Path) -> io::Result<Duration> {
        debug_assert_may_block();
        // The age is zero if the clock was set back.
        Ok(fs::metadata(path)?.modified()?.elapsed().unwrap_or_default())
    }

    fn lock(&self, dir: &Path) -> io::Result<Option<fs::File>> {
        debug_assert_may_block();
        let Ok(handle) = fs::File::open(dir) else { return Ok(None) };
        match handle.try_lock() {
            Ok(()) => Ok(Some(handle)),
            Err(fs::TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            // Some network file systems don't support `flock`.
            Err(fs::TryLockError::Error(_)) => Ok(None),
        }
    }

    fn has_free_space(&self, dir: &Path, bytes: u64) -> bool {
        full_disk::has_free_space(dir, bytes)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        Ok(full_disk::DiskSpace::from_path(dir)?.free)
    }
}

struct RealFile {
    file: fs::File,
    no_fsync: bool,
}

impl File for RealFile {
    fn size(&self) -> io::Result<u64> {
        debug_assert_may_block();
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        debug_assert_may_block();
        FileExt::read_at(&self.file, buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        debug_assert_may_block();
        FileExt::write_all_at(&self.file, bytes, offset)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        debug_assert_may_block();
        if self.file.metadata()?.len() >= size {
            return Ok(());
        }
        match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, size) {
            // Some file systems don't support `fallocate`. Each fsync must then write the block map too, which is
            // slower but equally safe.
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INTR) => self.file.set_len(size),
            other => Ok(other?),
        }
    }

    fn prezero(&self, range: Range<u64>) -> io::Result<()> {
        if self.no_fsync {
            return Ok(());
        }
        // One page at a time, because a larger write creates a large folio, which makes small writes slower.
        let mut pages = range.start.div_ceil(PAGE_BYTES)..range.end.min(self.size()?) / PAGE_BYTES;
        pages.try_for_each(|page| self.write_all_at(&[0; PAGE_BYTES as usize], page * PAGE_BYTES))
    }

    fn evict_from(&self, offset: u64) {
        debug_assert_may_block();
        // The kernel keeps a folio that is only partly in the range. A failure only leaves the pages cached.
        let _ = rustix::fs::fadvise(&self.file, offset - offset % FOLIO_BYTES_MAX, None, Advice::DontNeed);
    }

    fn sync_data(&self) -> io::Result<()> {
        debug_assert_may_block();
        if self.no_fsync { Ok(()) } else { self.file.sync_data() }
    }

    fn sync_all(&self) -> io::Result<()> {
        debug_assert_may_block();
        if self.no_fsync { Ok(()) } else { self.file.sync_all() }
    }
}
