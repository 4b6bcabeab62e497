//! Errors of the recorder.

use std::io;
use std::path::PathBuf;

use crate::changes::{ChunkStoreError, WatchError};
use crate::report::{Failure, Reason};
use crate::{etcd, restore};

/// A transient or fatal error that interrupts recording.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Connect(#[from] etcd::Error),
    #[error("the member returned an error: {}", etcd::explain(.0))]
    Rpc(tonic::Status),
    #[error("the member does not respond")]
    Timeout,
    #[error("the member closed the watch")]
    StreamClosed,
    #[error("the endpoints belong to cluster {found:x}, not to {wanted:x}")]
    WrongCluster { wanted: u64, found: u64 },
    #[error("the cluster has another timeline")]
    OtherTimeline { nonce: u64 },
    #[error("{}", .0.message)]
    Origin(Failure),
    #[error("the recorder stopped before it could store the changes after revision {stored}")]
    Unflushed { stored: i64, source: Option<ChunkStoreError> },
    #[error("{} can't hold a snapshot: set --spool or TMPDIR to a writable directory", path.display())]
    Spool { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Snapshot(#[from] restore::Error),
    #[error("the policy has rules that need a newer version of quorate-backup")]
    UnknownPolicy,
    #[error("all members must run Quorate, or etcd 3.5 or later; etcd 3.5 must also serve /version at the endpoint")]
    OldCluster,
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error(transparent)]
    ChunkStore(#[from] ChunkStoreError),
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Connect(error) => error.reason(),
            Self::Rpc(status) => etcd::reason(status),
            Self::Timeout | Self::StreamClosed => Reason::ClusterUnavailable,
            Self::Unflushed { source, .. } => source.as_ref().map_or(Reason::StoreUnavailable, ChunkStoreError::reason),
            Self::Spool { .. } | Self::UnknownPolicy | Self::OldCluster => Reason::Other,
            Self::Snapshot(error) => error.reason(),
            Self::WrongCluster { .. } | Self::OtherTimeline { .. } => Reason::WrongCluster,
            Self::Origin(failure) => failure.error,
            Self::Watch(error) if error.is_gap() => Reason::ChangesMissing,
            Self::Watch(_) => Reason::ClusterUnavailable,
            Self::ChunkStore(error) => error.reason(),
        }
    }
}
