//! Errors of a restore.

use std::error::Error as _;
use std::io;
use std::path::PathBuf;

use crate::changes::{ChunkStoreError, Reached};
use crate::report::{Failure, Reason};
use crate::store::{self, Cause};
use crate::{carry, etcd};

/// An error from restoring a data directory.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{} can't be used", path.display())]
    Folder { path: PathBuf, source: io::Error },
    #[error("{} has {free_bytes} bytes free, and {wanted_bytes} are needed: enlarge the volume", path.display())]
    NoSpace { path: PathBuf, free_bytes: u64, wanted_bytes: u64 },
    #[error(
        "{} already has a member, so nothing was restored: stop that member and move the directory away, or choose \
         another --data-dir",
        .0.display()
    )]
    MemberExists(PathBuf),
    #[error(
        "--at now would restore different data on each member: run `quorate-backup verify --at now`, and pass the revision that it reports to all members with --at-revision"
    )]
    Now,
    #[error("the snapshot can't be read")]
    Snapshot(#[from] quorate_format::bbolt::Error),
    #[error(transparent)]
    Made(#[from] quorate_restore::Error),
    #[error(transparent)]
    ChunkStore(#[from] ChunkStoreError),
    #[error("a recorded change can't be read")]
    Change(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("{}", missing(.0))]
    Missing(Reached),
    #[error(transparent)]
    Connect(#[from] etcd::Error),
    #[error("the member returned an error: {}", etcd::explain(.0))]
    Call(tonic::Status),
    #[error("the snapshot {name} can't be read from the store")]
    File { name: String, source: Cause },
    #[error("authentication is enabled in the snapshot, so the new members would refuse the operator: {cure}")]
    Authentication { cure: &'static str },
    #[error("no complete snapshot was received")]
    Cut,
    #[error(
        "the snapshot's checksum is wrong or missing: the snapshot is corrupt, or it is a copy of a member's database \
         file instead of a file from `etcdctl snapshot save`"
    )]
    Checksum,
    #[error(transparent)]
    Carry(#[from] carry::Error),
    #[error("an internal task failed unexpectedly")]
    GivenUp,
}

fn missing(reached: &Reached) -> String {
    let revision = reached.revision;
    match reached.time() {
        Some(time) => {
            format!("changes are missing: the last revision that can be reached is {revision}, the last time {time}")
        }
        None => format!("changes are missing: the last revision that can be reached is {revision}, that of the backup"),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(error.reason(), &error)
    }
}

impl Error {
    pub fn reason(&self) -> Reason {
        if self.is_full() {
            return Reason::NoSpace;
        }
        match self {
            Self::Made(quorate_restore::Error::Members(_) | quorate_restore::Error::BumpOverflow { .. }) => {
                Reason::InvalidArguments
            }
            Self::Connect(error) => error.reason(),
            Self::MemberExists(_) => Reason::MemberExists,
            Self::Now => Reason::InvalidArguments,
            Self::NoSpace { .. } => Reason::NoSpace,
            Self::Authentication { .. } => Reason::InvalidArguments,
            Self::Carry(error) => error.reason(),
            Self::File { source, .. } => store::reason(&source.0),
            Self::Missing(_) | Self::Made(quorate_restore::Error::Compacted { .. }) => Reason::ChangesMissing,
            Self::Snapshot(_) | Self::Checksum => Reason::BackupDamaged,
            Self::ChunkStore(error) => error.reason(),
            Self::Change(error) => {
                error.downcast_ref::<ChunkStoreError>().map_or(Reason::Other, ChunkStoreError::reason)
            }
            Self::Call(status) => etcd::reason(status),
            Self::Cut => Reason::ClusterUnavailable,
            Self::Folder { .. } | Self::Made(_) | Self::GivenUp => Reason::Other,
        }
    }

    /// Returns whether the error was caused by a full disk.
    fn is_full(&self) -> bool {
        let mut cause = self.source();
        while let Some(error) = cause {
            let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
            if matches!(kind, Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)) {
                return true;
            }
            cause = error.source();
        }
        false
    }
}
