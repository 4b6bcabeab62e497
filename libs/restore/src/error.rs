use std::io;
use std::path::PathBuf;

use quorate_format::{bbolt, revision};

/// Reasons why no data directory was written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Invalid members or peer URLs, with etcd's error text.
    #[error("{0}")]
    Members(String),
    #[error("mkdir {}", path.display())]
    Folder { path: PathBuf, source: io::Error },
    #[error("another restore to {} is running", .0.display())]
    Locked(PathBuf),
    #[error("could not remove {}, which an interrupted restore has left", path.display())]
    Leftover { path: PathBuf, source: io::Error },
    #[error("open {}", path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error("write {}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("fsync {}", path.display())]
    Sync { path: PathBuf, source: io::Error },
    #[error("could not put the restored directory in its place")]
    Publish(#[source] io::Error),
    #[error(transparent)]
    Database(#[from] bbolt::Error),
    #[error("could not write the store")]
    Store(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("could not write the log")]
    Log(#[from] quorate_wal::Error),
    #[error(transparent)]
    Revision(#[from] revision::Error),
    #[error("--bump-revision={amount} is too much: the latest revision is {latest}")]
    BumpTooFar { amount: u64, latest: i64 },
    #[error("revision {wanted} is compacted: the snapshot has only those from {compacted} on")]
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
