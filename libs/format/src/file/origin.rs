//! The kind of member that has served a snapshot. It tells a restored member whether its peers may run etcd.

use std::path::Path;
use std::{fs, io};

use crate::bbolt::{self, Reader};

/// The last key of the bucket `cluster` in a snapshot of a mixed cluster. etcd keeps this row, but never reads it.
pub const TAKEOVER_KEY: &[u8] = b"quorateTakeover";

/// File in the member directory of a restored member, until it has chosen its peer protocol.
pub const FILE: &str = "snapshot-origin";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// etcd. The snapshot doesn't show whether its cluster was mixed.
    Etcd,
    /// Quorate in a mixed cluster, or etcd after the restore of such a snapshot.
    Mixed,
    /// Quorate in a native cluster.
    Native,
}

impl Origin {
    pub fn of(snapshot: &Reader) -> Result<Self, bbolt::Error> {
        let row = snapshot.bucket(b"cluster")?.map_or(Ok(None), |bucket| bucket.get(TAKEOVER_KEY))?;
        Ok(match row {
            Some(_) => Self::Mixed,
            None if snapshot.is_from_writer() => Self::Native,
            None => Self::Etcd,
        })
    }

    /// Records the origin in `member_dir`, and fsyncs the file.
    pub fn write(self, member_dir: &Path) -> io::Result<()> {
        fs::write(member_dir.join(FILE), self.name())?;
        fs::File::open(member_dir.join(FILE))?.sync_all()
    }

    /// Returns `None` if the restore has recorded no origin, as those of etcd and of earlier releases don't.
    pub fn read(member_dir: &Path) -> Option<Self> {
        let name = fs::read_to_string(member_dir.join(FILE)).ok()?;
        [Self::Etcd, Self::Mixed, Self::Native].into_iter().find(|origin| origin.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Mixed => "mixed",
            Self::Native => "native",
        }
    }
}
