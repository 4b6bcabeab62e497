//! Errors of a restore.

use std::error::Error as _;
use std::io;
use std::path::PathBuf;

use quorate_backup_report::shortage;

use crate::changes::{ChunkStoreError, Outage, RecoveryPoint};
use crate::report::{Failure, Reason};
use crate::store::{self, ClientError};
use crate::{etcd, transfer};

/// An error from restoring a data directory.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{} can't be used", path.display())]
    Dir { path: PathBuf, source: io::Error },
    #[error("{} has {}: enlarge the volume", path.display(), shortage::describe(*free_bytes, *required_bytes))]
    NoSpace { path: PathBuf, free_bytes: u64, required_bytes: u64 },
    #[error(
        "{} already has a member that this command didn't create, so nothing was restored: stop that member and move \
         the directory away, choose another --data-dir, or accept any member with --idempotent",
        .0.display()
    )]
    MemberExists(PathBuf),
    #[error(
        "the member in {} has lost its store, and nothing was restored: move the directory away to restore it again, \
         or start the server if other members have the data",
        .0.display()
    )]
    StoreLost(PathBuf),
    #[error("the snapshot can't be read")]
    Snapshot(#[from] quorate_format::bbolt::Error),
    #[error(transparent)]
    Restore(#[from] quorate_restore::Error),
    #[error(transparent)]
    ChunkStore(#[from] ChunkStoreError),
    #[error("a recorded change can't be read")]
    Change(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("{}", missing_message(.0))]
    ChangesMissing(RecoveryPoint),
    #[error(
        "the recorder was down at that time, so the state then is unknown: it is between revision {} and revision {}, \
         which the recorder saw at {:.3}. Choose one with --at-revision (on Kubernetes: select.revision)",
        .0.before.revision, .0.after.revision, .0.after.time().unwrap_or_default()
    )]
    Outage(Outage),
    #[error(
        "the member that was forced at revision {0} had other writes than the store, or the backup has compacted them: \
         take a backup of that member, or restore the state before it with --id"
    )]
    Diverged(i64),
    #[error(transparent)]
    Connect(#[from] etcd::Error),
    #[error("the member returned an error: {}", etcd::explain(.0))]
    Rpc(tonic::Status),
    #[error("the snapshot {name} can't be read from the store")]
    File { name: String, source: ClientError },
    #[error(
        "authentication is enabled in the snapshot, so the new members would refuse the operator: give the new cluster \
         a root password (spec.auth.rootSecret) or TLS for clients (spec.tls.client)"
    )]
    Authentication,
    #[error("the password of root can't be replaced")]
    RootPassword(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the snapshot has a malformed user or role")]
    Account(#[source] prost::DecodeError),
    #[error("no complete snapshot was received")]
    Incomplete,
    #[error(
        "the snapshot's checksum is wrong or missing: the snapshot is corrupt, or it is a copy of a member's database \
         file instead of a file from `etcdctl snapshot save`"
    )]
    Checksum,
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error("an internal task failed unexpectedly")]
    TaskFailed,
}

fn missing_message(reached: &RecoveryPoint) -> String {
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
        if self.is_disk_full() {
            return Reason::NoSpace;
        }
        match self {
            Self::Restore(quorate_restore::Error::Members(_) | quorate_restore::Error::BumpOverflow { .. }) => {
                Reason::InvalidArguments
            }
            Self::Connect(error) => error.reason(),
            Self::MemberExists(_) | Self::StoreLost(_) => Reason::MemberExists,
            Self::NoSpace { .. } => Reason::NoSpace,
            Self::Authentication | Self::RootPassword(_) => Reason::InvalidArguments,
            Self::Transfer(error) => error.reason(),
            Self::File { source, .. } => store::reason(&source.0),
            Self::ChangesMissing(_)
            | Self::Outage(_)
            | Self::Diverged(_)
            | Self::Restore(quorate_restore::Error::Compacted { .. }) => Reason::ChangesMissing,
            Self::Snapshot(_) | Self::Account(_) | Self::Checksum => Reason::BackupDamaged,
            Self::ChunkStore(error) => error.reason(),
            Self::Change(error) | Self::Restore(quorate_restore::Error::Changes(error)) => {
                error.downcast_ref::<ChunkStoreError>().map_or(Reason::Other, ChunkStoreError::reason)
            }
            Self::Rpc(status) => etcd::reason(status),
            Self::Incomplete => Reason::ClusterUnavailable,
            Self::Dir { .. } | Self::Restore(_) | Self::TaskFailed => Reason::Other,
        }
    }

    /// Returns whether the error was caused by a full disk.
    fn is_disk_full(&self) -> bool {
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
