//! The free disk space check before a download.

use std::path::Path;

use super::Error;

/// Headroom for database growth and for the WAL, of which etcd preallocates two 64 MB segments at its first start.
const RESERVE_BYTES: u64 = 160 << 20;

/// Estimates the disk space needed. The snapshot and the new database coexist, and the change log expands when
/// decompressed.
pub(super) fn required_bytes(database_bytes: u64, changes_bytes: u64) -> u64 {
    const COMPRESSION_RATIO: u64 = 4;
    database_bytes
        .saturating_mul(2)
        .saturating_add(changes_bytes.saturating_mul(COMPRESSION_RATIO))
        .saturating_add(RESERVE_BYTES)
}

/// The same beside a downloaded snapshot, if the new database's size is known. The snapshot is deleted before the first
/// start copies that database.
pub(super) fn required_after_download(snapshot_bytes: u64, database_bytes: u64) -> u64 {
    database_bytes.saturating_add(database_bytes.saturating_sub(snapshot_bytes)).saturating_add(RESERVE_BYTES)
}

pub fn check(dir: &Path, required_bytes: u64) -> Result<(), Error> {
    let fail = |error: rustix::io::Errno| Error::Dir { path: dir.to_owned(), source: error.into() };
    let stats = rustix::fs::statvfs(dir).map_err(fail)?;
    // A file system reserves blocks for root.
    let free_blocks = if rustix::process::geteuid().is_root() { stats.f_bfree } else { stats.f_bavail };
    let free_bytes = free_blocks.saturating_mul(stats.f_frsize);
    // Some file systems report no size.
    match stats.f_blocks > 0 && free_bytes < required_bytes {
        true => Err(Error::NoSpace { path: dir.to_owned(), free_bytes, required_bytes }),
        false => Ok(()),
    }
}
