//! Failures on either side of a request.

use std::io;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use quorate_format::error_chain;
use quorate_takeover::snapshot;
use tokio::task::JoinError;
use tokio::time::error::Elapsed;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no peer URL of the member is known")]
    NoUrl,
    #[error("cannot connect to {url}")]
    Connect { url: String, source: io::Error },
    #[error("the peer responded {status}: {body}")]
    Status { status: StatusCode, body: String },
    #[error(
        "the peer doesn't serve etcd's peer protocol, so it runs Quorate's own. Unless that peer is converted back, \
         revert this member with `etcdutl takeover revert`, or remove it and add it again"
    )]
    Native,
    #[error("the peer has finalized the takeover")]
    Finalized,
    /// etcd matches on this message.
    #[error("cluster ID mismatch")]
    OtherCluster,
    #[error("the request is for another member")]
    OtherMember,
    #[error("etcd {0:?} can't share a cluster with Quorate, which supports 3.5 to 3.7")]
    Version(String),
    #[error("the sender was removed from the cluster")]
    SenderRemoved,
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the stream has ended")]
    Ended,
    #[error("the peer is unresponsive")]
    Timeout,
    #[error("the transfer was cancelled")]
    Cancelled,
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    #[error(transparent)]
    Body(#[from] axum::Error),
    #[error(transparent)]
    File(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
}

impl Error {
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::File(error) => quorate_machine::full_disk::is_out_of_space(error),
            Self::Snapshot(error) => error.is_out_of_space(),
            _ => false,
        }
    }
}

impl From<Elapsed> for Error {
    fn from(_: Elapsed) -> Self {
        Self::Timeout
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        // Never 403 or 410, on which etcd exits. `routes::reject_removed` alone sends those.
        let status = match self {
            Self::OtherCluster | Self::OtherMember | Self::Version(_) => StatusCode::PRECONDITION_FAILED,
            Self::Invalid(_) | Self::Decode(_) | Self::Ended => StatusCode::BAD_REQUEST,
            Self::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, error_chain(&self)).into_response()
    }
}
