//! Errors of a backup run.

use std::io;
use std::path::PathBuf;

use crate::report::Reason;
use crate::{catalogue, contents, encryption, etcd, restore, store, transfer};

/// An error from taking a backup.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("can't get a snapshot from any member: {0}")]
    Unavailable(String),
    #[error(
        "the cluster has no leader: use --allow-no-quorum to back up {survivor}, which may lack the last writes{}",
        unreachable.iter().map(|why| format!("; {why}")).collect::<String>()
    )]
    NoQuorum { survivor: String, unreachable: Vec<String> },
    #[error("{endpoint} returned an error: {}", etcd::explain(status))]
    Rpc { endpoint: String, status: Box<tonic::Status> },
    #[error("the endpoints belong to cluster {found:x}, not to {wanted:x}")]
    WrongCluster { wanted: u64, found: u64 },
    #[error(
        "the snapshot of {endpoint} has hash {computed} at revision {revision}, but the member reports {reported}: one \
         of them is corrupt"
    )]
    HashMismatch { endpoint: String, revision: i64, computed: u32, reported: u32 },
    #[error("{endpoint} can't return its KV hash: {}", etcd::explain(status))]
    Hash { endpoint: String, status: Box<tonic::Status> },
    #[error("{} can't be used for the snapshot: choose another directory with --spool", path.display())]
    Spool { path: PathBuf, source: io::Error },
    #[error(
        "backup {id} exists already, so no backup was taken: choose another --id, or omit it to get a new one; the \
         existing one is of cluster {cluster_id} at revision {revision}"
    )]
    AlreadyExists { id: String, cluster_id: String, revision: i64 },
    #[error("stopped by a signal")]
    Stopped,
    #[error("the manifest can't be written")]
    Manifest(#[source] serde_json::Error),
    #[error(transparent)]
    Contents(#[from] contents::Error),
    #[error(transparent)]
    Snapshot(#[from] restore::Error),
    #[error(transparent)]
    Encryption(#[from] encryption::Error),
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error(transparent)]
    Catalogue(#[from] catalogue::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("an internal task failed unexpectedly")]
    TaskFailed,
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unavailable(_) | Self::NoQuorum { .. } => Reason::ClusterUnavailable,
            Self::WrongCluster { .. } => Reason::WrongCluster,
            Self::HashMismatch { .. } | Self::Contents(_) => Reason::HashMismatch,
            Self::Spool { source, .. } if source.kind() == io::ErrorKind::StorageFull => Reason::NoSpace,
            Self::AlreadyExists { .. } => Reason::BackupExists,
            Self::Stopped => Reason::Stopped,
            Self::Snapshot(error) => error.reason(),
            Self::Rpc { status, .. } | Self::Hash { status, .. } => etcd::reason(status),
            Self::Encryption(error) => error.reason(),
            Self::Etcd(error) => error.reason(),
            Self::Transfer(error) => error.reason(),
            Self::Catalogue(error) => error.reason(),
            Self::Store(error) => error.reason(),
            Self::Spool { .. } | Self::Manifest(_) | Self::TaskFailed => Reason::Other,
        }
    }
}
