//! Checks the free disk space before a conversion.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::{Error, Layout, segment};

/// The space that a conversion needs on one file system.
#[derive(Debug, Clone)]
pub struct Space {
    pub dir: PathBuf,
    pub needed_bytes: u64,
    pub free_bytes: u64,
}

impl Space {
    /// Returns the need on each file system, for `data_bytes` of data and `entry_bytes` of Raft log entries.
    pub(crate) fn measure(layout: &Layout, data_bytes: u64, entry_bytes: u64) -> Result<Vec<Self>, Error> {
        let (member, wal_bytes) = (layout.member(), entry_bytes.max(segment::SEGMENT_BYTES));
        let device = |dir: &Path| dir.metadata().map(|metadata| metadata.dev()).map_err(Error::file(dir));
        Ok(match device(&member)? == device(&layout.wal_dir)? {
            true => vec![Self::of(&member, data_bytes + wal_bytes)?],
            false => vec![Self::of(&member, data_bytes)?, Self::of(&layout.wal_dir, wal_bytes)?],
        })
    }

    fn of(dir: &Path, needed_bytes: u64) -> Result<Self, Error> {
        let stat = rustix::fs::statvfs(dir).map_err(|error| Error::file(dir)(error.into()))?;
        // Some network file systems report no size.
        let free_bytes = if stat.f_blocks == 0 { u64::MAX } else { stat.f_bavail.saturating_mul(stat.f_frsize) };
        Ok(Self { dir: dir.to_owned(), needed_bytes, free_bytes })
    }

    pub fn check(&self) -> Result<(), Error> {
        if self.needed_bytes <= self.free_bytes { Ok(()) } else { Err(Error::NoSpace(self.clone())) }
    }
}
