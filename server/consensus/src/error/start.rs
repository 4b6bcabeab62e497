//! Why Raft did not start.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("failed to replay the WAL into the store")]
    Replay(#[source] io::Error),
    #[error("invalid raft settings: {0}")]
    Settings(String),
    #[error("raft did not start: {0}")]
    Start(String),
}
