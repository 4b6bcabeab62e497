//! Errors of a backup run.

use std::io;
use std::path::PathBuf;

use crate::report::Reason;
use crate::{carry, catalogue, contents, etcd, restore, store};

/// An error from taking a backup.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("can't get a snapshot from any member: {0}")]
    Unavailable(String),
    #[error(
        "the cluster has no leader: use --allow-no-quorum to back up {survivor}, which may lack the last writes{}",
        silent.iter().map(|why| format!("; {why}")).collect::<String>()
    )]
    NoQuorum { survivor: String, silent: Vec<String> },
    #[error("{endpoint} returned an error: {}", etcd::explain(status))]
    Call { endpoint: String, status: Box<tonic::Status> },
    #[error("the endpoints belong to cluster {found:x}, not to {wanted:x}")]
    WrongCluster { wanted: u64, found: u64 },
    #[error(
        "the snapshot of {endpoint} has hash {own} at revision {revision}, but the member reports {said}: one of them is corrupt"
    )]
    Mismatch { endpoint: String, revision: i64, own: u32, said: u32 },
    #[error(
        "{endpoint} has compacted revision {revision} before its snapshot could be checked: try again, or compact less \
         often"
    )]
    Compacted { endpoint: String, revision: i64 },
    #[error(
        "{endpoint} can't return a comparable hash, because its snapshot ends exactly at the compacted revision \
         {revision}, and more was written since: try again"
    )]
    Moved { endpoint: String, revision: i64 },
    #[error("{endpoint} can't return its KV hash: {}", etcd::explain(status))]
    Hash { endpoint: String, status: Box<tonic::Status> },
    #[error("{} can't be used for the snapshot: choose another directory with --spool", path.display())]
    Spool { path: PathBuf, source: io::Error },
    #[error(
        "backup {id} exists already, so no backup was taken: choose another --id, or omit it to get a new one; the \
         existing one is of cluster {cluster_id} at revision {revision}"
    )]
    Taken { id: String, cluster_id: String, revision: i64 },
    #[error("stopped by a signal")]
    Stopped,
    #[error("the manifest can't be written")]
    Manifest(#[source] serde_json::Error),
    #[error(transparent)]
    Contents(#[from] contents::Error),
    #[error(transparent)]
    Snapshot(#[from] restore::Error),
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
    #[error(transparent)]
    Carry(#[from] carry::Error),
    #[error(transparent)]
    Catalogue(#[from] catalogue::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("an internal task failed unexpectedly")]
    GivenUp,
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unavailable(_) | Self::Compacted { .. } | Self::Moved { .. } | Self::NoQuorum { .. } => {
                Reason::ClusterUnavailable
            }
            Self::WrongCluster { .. } => Reason::WrongCluster,
            Self::Mismatch { .. } | Self::Contents(_) => Reason::HashMismatch,
            Self::Spool { source, .. } if source.kind() == io::ErrorKind::StorageFull => Reason::NoSpace,
            Self::Taken { .. } => Reason::BackupExists,
            Self::Stopped => Reason::Stopped,
            Self::Snapshot(error) => error.reason(),
            Self::Call { status, .. } | Self::Hash { status, .. } => etcd::reason(status),
            Self::Etcd(error) => error.reason(),
            Self::Carry(error) => error.reason(),
            Self::Catalogue(error) => error.reason(),
            Self::Store(error) => error.reason(),
            Self::Spool { .. } | Self::Manifest(_) | Self::GivenUp => Reason::Other,
        }
    }
}
