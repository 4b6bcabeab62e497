use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use quorate_format::data_dir::{MEMBER, RESTORING};
use quorate_format::position::Position;
use quorate_wal::{Options, Wal};

use super::original::Entry;
use super::{Error, Original, STORE, WAL};
use crate::dir::sync;
use crate::leftovers::exists;
use crate::staging::CleanupErrorHandler;
use crate::{Leftovers, TargetDirs};

/// A copy of a member in the staging directory, whose presence keeps a server from starting. Dropping it before
/// [`MemberCopy::publish`] removes it.
#[must_use = "a copy that isn't published disappears"]
pub struct MemberCopy<'a> {
    original: &'a Original,
    dirs: TargetDirs,
    /// The staging directory, which is renamed to `member` once complete.
    member: PathBuf,
    on_cleanup_error: CleanupErrorHandler,
}

impl<'a> MemberCopy<'a> {
    /// Validates and locks the new data directory, and cleans up after an interrupted run. Copies nothing yet.
    pub fn create(
        original: &'a Original,
        data_dir: &Path,
        on_cleanup_error: CleanupErrorHandler,
    ) -> Result<Self, Error> {
        if original.overlaps(data_dir) {
            return Err(Error::Nested(data_dir.to_owned()));
        }
        let check_empty = || match exists(data_dir) && !Leftovers::find(data_dir, None).is_otherwise_empty(data_dir) {
            true => Err(Error::NotEmpty(data_dir.to_owned())),
            false => Ok(()),
        };
        check_empty()?;
        let dirs = TargetDirs::lock(data_dir, None)?;
        // Check again under the lock: its previous holder may have created a member.
        check_empty()?;
        check_space(data_dir, original.size_bytes())?;
        let member = data_dir.join(RESTORING);
        DirBuilder::new().mode(0o700).create(&member).map_err(Error::write(&member))?;
        Ok(Self { original, dirs, member, on_cleanup_error })
    }

    /// Copies and syncs all files. Calls `progress` with the size in bytes of each one.
    pub fn copy_files(&self, progress: &mut dyn FnMut(u64)) -> Result<(), Error> {
        for Entry { from, to, metadata } in self.original.entries.iter().skip(1) {
            let to = self.member.join(to);
            let copied = match metadata.is_dir() {
                true => DirBuilder::new().mode(0o700).create(&to),
                false => copy_file(from, &to).map(&mut *progress),
            };
            copied.map_err(|source| Error::Copy { from: from.clone(), to, source })?;
        }
        Ok(())
    }

    /// Returns the directory of the copied store.
    pub fn store(&self) -> PathBuf {
        self.member.join(STORE)
    }

    /// Fails if entries are missing between the store's applied index and the WAL's first entry. This detects a
    /// truncated RocksDB `MANIFEST`, with which the store opens without error but at an older state.
    ///
    /// Other WAL errors are ignored here. The server handles them at startup.
    pub fn check_no_wal_gap(&self, applied: Position) -> Result<(), Error> {
        let (wal, options) = (self.member.join(WAL), Options::default());
        match Wal::owner(&wal, &options).map(|owner| Wal::preview_salvage(&wal, owner, applied, &options)) {
            Some(Err(quorate_wal::Error::Purged { first_index: first, .. })) => {
                Err(Error::StoreTooOld { applied: applied.index, first })
            }
            _ => Ok(()),
        }
    }

    /// Applies the original's owners, and renames the copy into place.
    pub fn publish(self) -> Result<(), Error> {
        for Entry { from: _, to, metadata } in self.original.entries.iter().rev() {
            let path = self.member.join(to);
            copy_ownership(&path, metadata).and_then(|()| sync(&path)).map_err(Error::write(&path))?;
        }
        for created in &self.dirs.created {
            copy_ownership(created, &self.original.metadata).map_err(Error::write(created))?;
        }
        let data_dir = &self.dirs.data_dir;
        self.dirs.sync_parents().map_err(Error::write(data_dir))?;
        let member = data_dir.join(MEMBER);
        fs::rename(&self.member, &member).map_err(Error::write(&member))?;
        sync(data_dir).map_err(Error::write(data_dir)).inspect_err(|_| {
            // Undo the rename: a failed repair must not leave a `member` directory.
            if let Err(error) = fs::rename(&member, &self.member) {
                (self.on_cleanup_error)(&member, &error);
            }
        })
    }
}

impl Drop for MemberCopy<'_> {
    fn drop(&mut self) {
        if let Err((path, error)) = Leftovers::find_unfinished(&self.dirs.data_dir, None).remove() {
            (self.on_cleanup_error)(path, &error);
        }
    }
}

fn check_space(data_dir: &Path, wanted_bytes: u64) -> Result<(), Error> {
    // Some file systems report no size. If one of them is too small, the copy fails later.
    let Some(disk) = rustix::fs::statvfs(data_dir).ok().filter(|disk| disk.f_blocks > 0) else { return Ok(()) };
    let free_blocks = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
    let free_bytes = free_blocks.saturating_mul(disk.f_frsize);
    match free_bytes < wanted_bytes {
        true => Err(Error::NoSpace { path: data_dir.to_owned(), free_bytes, wanted_bytes }),
        false => Ok(()),
    }
}

/// Copies a file and returns its size in bytes. Never hard-links, because the repair would then modify the original.
fn copy_file(from: &Path, to: &Path) -> io::Result<u64> {
    let mut copy = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    let bytes = io::copy(&mut File::open(from)?, &mut copy)?;
    copy.sync_all()?;
    Ok(bytes)
}

/// Copies the owner from the original, because repairs often run as root while the server doesn't.
fn copy_ownership(path: &Path, original: &Metadata) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    let owned = chown(path, Some(original.uid()), Some(original.gid()));
    // If the copy keeps another owner, the server can reach it only as the original allowed, such as by an fsGroup.
    let kept_bits = if owned.is_ok() { 0o2000 } else { 0o2070 };
    let mode = original.mode() & kept_bits | if original.is_dir() { 0o700 } else { 0o600 };
    for changed in [owned, fs::set_permissions(path, Permissions::from_mode(mode))] {
        match changed {
            // Only root can change a file's owner, and not all file systems support owners.
            Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => {}
            changed => changed?,
        }
    }
    Ok(())
}
