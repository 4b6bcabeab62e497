//! Errors of the recorder.

use crate::changes::{ChunkStoreError, WatchError};
use crate::etcd;
use crate::report::Reason;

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
    #[error("the recorder stopped before it could store the changes after revision {stored}")]
    Unflushed { stored: i64, source: Option<ChunkStoreError> },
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
            Self::WrongCluster { .. } => Reason::WrongCluster,
            Self::Watch(error) if error.is_gap() => Reason::ChangesMissing,
            Self::Watch(_) => Reason::ClusterUnavailable,
            Self::ChunkStore(error) => error.reason(),
        }
    }
}
