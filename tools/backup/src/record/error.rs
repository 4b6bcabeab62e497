//! Errors of the recorder.

use crate::changes::{ChunkStoreError, Trouble};
use crate::etcd;
use crate::report::Reason;

/// A transient or fatal error that interrupts recording.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Connect(#[from] etcd::Error),
    #[error("the member returned an error: {}", etcd::explain(.0))]
    Call(tonic::Status),
    #[error("the member does not respond")]
    Silent,
    #[error("the member closed the watch")]
    Ended,
    #[error("the endpoints belong to cluster {found:x}, not to {wanted:x}")]
    WrongCluster { wanted: u64, found: u64 },
    #[error("the recorder stopped before it could store the changes after revision {stored}")]
    Unstored { stored: i64, source: Option<ChunkStoreError> },
    #[error(transparent)]
    Watch(#[from] Trouble),
    #[error(transparent)]
    ChunkStore(#[from] ChunkStoreError),
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Connect(error) => error.reason(),
            Self::Call(status) => etcd::reason(status),
            Self::Silent | Self::Ended => Reason::ClusterUnavailable,
            Self::Unstored { source, .. } => source.as_ref().map_or(Reason::StoreUnavailable, ChunkStoreError::reason),
            Self::WrongCluster { .. } => Reason::WrongCluster,
            Self::Watch(trouble) if trouble.is_gap() => Reason::ChangesMissing,
            Self::Watch(_) => Reason::ClusterUnavailable,
            Self::ChunkStore(error) => error.reason(),
        }
    }
}
