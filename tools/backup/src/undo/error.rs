//! Errors of an undo.

use std::io;

use quorate_format::etcd_error::EtcdError;
use tonic::Status;

use super::Counts;
use crate::report::{Failure, Reason};
use crate::{etcd, restore};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Backup(#[from] restore::Error),
    #[error("{0}; choose an earlier point, or omit --at and --at-revision to use a backup alone")]
    NotRecorded(restore::Error),
    #[error(
        "--store is needed to go back to a time or a backup; without it, use --at-revision (1 or more) and \
         --until-revision, which `etcdctl audit` helps to find"
    )]
    NeedsStore,
    #[error("the cluster has compacted revision {0}: --store is needed, to read it from a backup")]
    Compacted(i64),
    #[error("the cluster hasn't reached revision {0}: correct --at-revision or --until-revision")]
    FutureRevision(i64),
    #[error("the backup or a recorded change has a malformed row")]
    Row,
    #[error("a temporary file can't be used: choose another directory with --spool")]
    Spool(#[from] io::Error),
    #[error("--endpoints is empty")]
    NoEndpoint,
    #[error(transparent)]
    Connect(#[from] etcd::Error),
    #[error("the cluster returned an error: {}{}", .0.message(), advice(.0))]
    Rpc(Box<Status>),
    #[error("the endpoints belong to different clusters, {0:x} and {1:x}: correct --endpoints")]
    MixedEndpoints(u64, u64),
    #[error(
        "the backup is of cluster {backup}, but the endpoints belong to cluster {live}: correct --endpoints, or add \
         --allow-other-cluster if that is intended, as after a restore"
    )]
    OtherCluster { backup: String, live: String },
    #[error("the mistake must end after the last good state: choose a later --until or --until-revision")]
    EndsTooEarly,
    #[error(
        "no key had this prefix at revision {0}: check --prefix, or choose a state before the mistake with --at, \
         --at-revision or --id"
    )]
    NoKeys(i64),
    #[error("the prefix is the same at revisions {0} and {1}; `quorate-backup changes` shows when it changed")]
    NoChanges(i64, i64),
    #[error("nothing was written: confirm on a terminal, or add --yes")]
    NotConfirmed,
    #[error("a key and its value exceed the cluster's request size: raise --max-request-bytes for the key {0}")]
    TooLarge(String),
    #[error("stopped after {done} of {total} keys (the same command continues from there)")]
    Interrupted { done: usize, total: usize, source: Box<Error> },
    #[error("wrote {} keys, but not all: {unresolved}", counts.writes())]
    Incomplete { counts: Counts, unresolved: String },
}

fn is_over_quota(status: &Status) -> bool {
    EtcdError::of(status.message()) == Some(EtcdError::NoSpace)
}

fn advice(status: &Status) -> &'static str {
    if is_over_quota(status) {
        "; log in as root, free space or raise the quota: see `etcdctl quota list` and `etcdctl alarm list`"
    } else if etcd::reason(status) == Reason::ClusterDenied {
        "; use --user or a client certificate of a user who may read and write the whole prefix"
    } else {
        ""
    }
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Backup(error) | Self::NotRecorded(error) => error.reason(),
            Self::Row => Reason::BackupDamaged,
            Self::Spool(error) if error.kind() == io::ErrorKind::StorageFull => Reason::NoSpace,
            Self::Spool(_) | Self::TooLarge(_) => Reason::Other,
            Self::Compacted(_) | Self::FutureRevision(_) => Reason::ChangesMissing,
            Self::NeedsStore | Self::NoEndpoint | Self::EndsTooEarly => Reason::InvalidArguments,
            Self::Connect(error) => error.reason(),
            Self::Rpc(status) if is_over_quota(status) => Reason::NoSpace,
            Self::Rpc(status) => etcd::reason(status),
            Self::MixedEndpoints(..) | Self::OtherCluster { .. } => Reason::WrongCluster,
            Self::NoKeys(_) | Self::NoChanges(..) => Reason::NothingToUndo,
            Self::NotConfirmed => Reason::NotConfirmed,
            Self::Interrupted { source, .. } => source.reason(),
            Self::Incomplete { .. } => Reason::Incomplete,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(error.reason(), &error)
    }
}
