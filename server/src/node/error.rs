//! Errors because of which a member doesn't start.

use std::io;
use std::path::PathBuf;

use super::security;
use crate::http::client::auth;
use crate::http::{gateway, listener};
use crate::proxy::grpc;
use crate::telemetry::traces;
use crate::{bootstrap, data_folder, full_disk, raft, store, wal};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Folder(#[from] data_folder::Error),
    #[error(transparent)]
    Bootstrap(#[from] bootstrap::Error),
    #[error("the log of this member can't be used")]
    Wal(#[source] wal::Error),
    #[error(
        "the log of this member can't be used, because it is damaged or incomplete: remove the member from the cluster and add it again with an \
         empty data folder. If it is the only member, restore a snapshot, or continue with what its store and its log still have by \
         --force-new-cluster"
    )]
    LogDamaged(#[source] wal::Error),
    #[error(
        "the store of this member can't be used; if its files are damaged, remove the member from the cluster and add it \
         again with an empty data folder, or restore a single member from a snapshot"
    )]
    Store(#[source] store::Error),
    #[error("cannot keep the old data of this member, which was replaced")]
    SetAside(#[source] io::Error),
    #[error("no space left on the member's disk to start: free some, or make it larger; nothing is lost")]
    DiskFull(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "{} belongs to a member that has run before, but {} contains no log: a part of the data folder is gone. Put the log \
         back, or remove the member from the cluster and add it again with an empty data folder. If it is the only member, \
         --force-new-cluster continues with its store, which may lack the last writes",
        member.display(), wal.display()
    )]
    LogMissing { member: PathBuf, wal: PathBuf },
    #[error(
        "the log ends at entry {last}, but the store in {} has applied entries through {applied}: the disk has lost the end of the log. A \
         single member may have lost its last writes: restore a snapshot, or continue with the data in the store by --force-new-cluster",
        folder.display()
    )]
    LogBehindStore { folder: PathBuf, last: u64, applied: u64 },
    #[error(
        "the store in {} ends at entry {applied}, and the log begins at entry {first}: the store is missing or too old for this log. Put the \
         store back, remove the member and add a new one, or restore a snapshot",
        folder.display()
    )]
    StoreTooOld { folder: PathBuf, applied: u64, first: u64 },
    #[error("--force-new-cluster is refused: {0}")]
    ForceRefused(&'static str),
    /// Has the ids and addresses of the members that run.
    #[error(
        "--force-new-cluster is refused: the other members have a quorum without this one, and would end ({0}). Start this member without the \
         flag. To continue with its data alone, stop the others first"
    )]
    ClusterRuns(String),
    #[error("failed to continue the log after the last entry that the store has applied")]
    FollowStore(#[source] std::io::Error),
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

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Self {
        if error.is_out_of_space() { Self::DiskFull(error.into()) } else { Self::Store(error) }
    }
}

impl From<wal::Error> for Error {
    fn from(error: wal::Error) -> Self {
        if full_disk::is_cause_of(&error) { Self::DiskFull(error.into()) } else { Self::Wal(error) }
    }
}
