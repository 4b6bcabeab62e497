//! Checks the free disk space before a conversion.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_machine::full_disk::DiskSpace;

use crate::{Error, Layout};

/// The space that a conversion needs on one file system.
#[derive(Debug, Clone)]
pub struct Space {
    pub dir: PathBuf,
    pub needed_bytes: u64,
    pub free_bytes: u64,
    disk: DiskSpace,
}

impl Space {
    /// Returns the need on each file system, for `data_bytes` of data and `wal_bytes` of WAL.
    pub(crate) fn measure(layout: &Layout, data_bytes: u64, wal_bytes: u64) -> Result<Vec<Self>, Error> {
        let member = layout.member();
        let device = |dir: &Path| dir.metadata().map(|metadata| metadata.dev()).map_err(Error::file(dir));
        Ok(match device(&member)? == device(&layout.wal_dir)? {
            true => vec![Self::of(&member, data_bytes + wal_bytes)?],
            false => vec![Self::of(&member, data_bytes)?, Self::of(&layout.wal_dir, wal_bytes)?],
        })
    }

    fn of(dir: &Path, needed_bytes: u64) -> Result<Self, Error> {
        let disk = DiskSpace::from_path(dir).map_err(Error::file(dir))?;
        // Reserved blocks don't count. They may belong to another user, and root in a container may not use them.
        let blocks = rustix::fs::statvfs(dir).ok().filter(|blocks| blocks.f_blocks > 0);
        let free_bytes = blocks.map_or(disk.free, |blocks| blocks.f_bavail.saturating_mul(blocks.f_frsize));
        Ok(Self { dir: dir.to_owned(), needed_bytes, free_bytes, disk })
    }

    /// Adds what Quorate needs to accept writes afterwards: its minimum of free space, and the reserve file.
    pub(crate) fn with_headroom(self) -> Self {
        let reserve_bytes = if self.dir.join("reserve").exists() { 0 } else { self.disk.reserved() };
        Self { needed_bytes: self.needed_bytes + self.disk.min_free() + reserve_bytes, ..self }
    }

    pub fn check(&self) -> Result<(), Error> {
        if self.needed_bytes <= self.free_bytes { Ok(()) } else { Err(Error::NoSpace(self.clone())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_that_fits_only_converted_files_is_refused() {
        let disk = DiskSpace { size: 1 << 30, free: 200 << 20 };
        let space = Space { dir: "member".into(), needed_bytes: 64 << 20, free_bytes: disk.free, disk };
        assert!(space.check().is_ok());
        assert!(matches!(space.with_headroom().check(), Err(Error::NoSpace(_))));
    }
}
