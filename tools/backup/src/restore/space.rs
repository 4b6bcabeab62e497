//! The free disk space check before a restore.

use std::path::Path;

use super::Error;

/// Headroom for database growth and for the WAL, of which etcd preallocates two 64 MB segments at its first start.
const RESERVE_BYTES: u64 = 160 << 20;

/// Estimates the disk space needed. The snapshot and the new database coexist, and the change log expands when
/// decompressed.
pub(super) fn wanted_bytes(database_bytes: u64, changes_bytes: u64) -> u64 {
    const UNPACKED: u64 = 4;
    database_bytes
        .saturating_mul(2)
        .saturating_add(changes_bytes.saturating_mul(UNPACKED))
        .saturating_add(RESERVE_BYTES)
}

pub(super) fn check(folder: &Path, wanted_bytes: u64) -> Result<(), Error> {
    let fail = |error: rustix::io::Errno| Error::Folder { path: folder.to_owned(), source: error.into() };
    let volume = rustix::fs::statvfs(folder).map_err(fail)?;
    // A file system reserves blocks for root.
    let free_blocks = if rustix::process::geteuid().is_root() { volume.f_bfree } else { volume.f_bavail };
    let free_bytes = free_blocks.saturating_mul(volume.f_frsize);
    // Some file systems report no size.
    match volume.f_blocks > 0 && free_bytes < wanted_bytes {
        true => Err(Error::NoSpace { path: folder.to_owned(), free_bytes, wanted_bytes }),
        false => Ok(()),
    }
}
