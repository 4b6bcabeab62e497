//! Errors because of which a member doesn't start.

use std::path::PathBuf;

use super::security;
use crate::http::client::auth;
use crate::http::{gateway, listener};
use crate::proxy::grpc;
use crate::telemetry::traces;
use crate::{bootstrap, data_folder, raft, recovery};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Folder(#[from] data_folder::Error),
    #[error(transparent)]
    Bootstrap(#[from] bootstrap::Error),
    #[error(transparent)]
    Recovery(#[from] recovery::Error),
    #[error(transparent)]
    Security(#[from] security::Error),
    #[error(transparent)]
    Auth(#[from] auth::Error),
    #[error(transparent)]
    Listen(#[from] listener::Error),
    #[error("cannot serve the JSON gateway")]
    Gateway(#[from] gateway::Error),
    #[error(transparent)]
    Traces(#[from] traces::Error),
    #[error(transparent)]
    Raft(#[from] raft::StartError),
    #[error("cannot read or write {}, which records that this server is a proxy", path.display())]
    Proxy { path: PathBuf, source: std::io::Error },
    #[error("cannot serve as a proxy")]
    Serve(#[from] grpc::Error),
}

impl Error {
    /// Returns whether the member's data is missing or damaged, so that no restart helps.
    pub fn is_loss(&self) -> bool {
        match self {
            Self::Recovery(error) => error.is_loss(),
            Self::Bootstrap(error) => matches!(error, bootstrap::Error::AlreadyBootstrapped(_)),
            _ => false,
        }
    }
}
