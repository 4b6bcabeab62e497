use std::io;
use std::path::PathBuf;

use quorate_format::{bbolt, revision};

/// Reasons why a restore fails.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Invalid members or peer URLs, with etcd's error message.
    #[error("{0}")]
    Members(String),
    #[error("mkdir {}", path.display())]
    CreateDir { path: PathBuf, source: io::Error },
    #[error("another restore to {} is running", .0.display())]
    Locked(PathBuf),
    #[error("could not remove {}, left over from an interrupted restore", path.display())]
    Leftover { path: PathBuf, source: io::Error },
    #[error("open {}", path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error("write {}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("fsync {}", path.display())]
    Sync { path: PathBuf, source: io::Error },
    #[error("could not rename the restored directory into place")]
    Publish(#[source] io::Error),
    #[error(transparent)]
    Database(#[from] bbolt::Error),
    #[error("could not write the store")]
    Store(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("could not write the WAL")]
    Wal(#[from] quorate_wal::Error),
    #[error(transparent)]
    Revision(#[from] revision::Error),
    #[error("--bump-revision={amount} is too large: the latest revision is {latest}")]
    BumpOverflow { amount: u64, latest: i64 },
    #[error("revision {wanted} is compacted: the snapshot's oldest revision is {compacted}")]
    Compacted { wanted: i64, compacted: i64 },
    #[error(
        "the recorded changes refer to more than {0} leases: restore a time or revision that is closer to a backup"
    )]
    TooManyLeases(usize),
    #[error("the lease {0:x} of the snapshot can't be read")]
    Lease(i64),
    #[error("the changes can't be read")]
    Changes(#[source] Box<dyn std::error::Error + Send + Sync>),
}
