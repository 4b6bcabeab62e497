//! Errors of the store: rejected requests and storage failures.

use std::{io, path::PathBuf};

use quorate_format::position::Position;
use quorate_machine::full_disk;

use quorate_policy::Refusal;

use super::auth;
use super::policy::MAX_POLICY_BYTES;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request can't be executed. The store is unchanged.
    #[error(transparent)]
    Rejected(#[from] RequestError),
    /// A read was given up. Applying an entry never fails this way.
    #[error("not enough memory for the response; read fewer keys at a time, or raise the member's memory limit")]
    NoMemory,
    /// A response would have at least this size.
    #[error("grpc: trying to send message larger than max ({0} vs. {max})", max = crate::MAX_MESSAGE_BYTES)]
    MessageTooLarge(usize),
    /// A batch has failed earlier, so the state in memory is newer than the stored rows.
    #[error("the store accepts no writes until it is reopened")]
    NeedsReopen,
    /// RocksDB failed.
    #[error("database operation failed")]
    Database(#[from] rocksdb::Error),
    #[error("file operation on {} failed", path.display())]
    File { path: PathBuf, source: io::Error },
    /// The stored data is malformed.
    #[error("stored data is corrupt: {0}")]
    Corrupt(String),
    /// The caller passed an entry whose position isn't after the applied position. This is a bug in the caller.
    #[error("entry {entry} is not after the applied position {applied}")]
    OutOfOrder { entry: Position, applied: Position },
    /// A snapshot from another member diverges from the history that this store has applied.
    #[error("the received data contradicts the data that this member has applied")]
    DivergedHistory,
    /// Under etcd's rules, the entry has no defined effect.
    #[error("etcd crashes on entry {index}, because {reason}")]
    CrashesEtcd { index: u64, reason: &'static str },
    /// The directory can't be used as requested. The message names the fix.
    #[error("{0}")]
    Dir(String),
}

impl From<auth::AuthError> for Error {
    fn from(error: auth::AuthError) -> Self {
        Self::Rejected(error.into())
    }
}

impl Error {
    /// Returns true if stored data is missing or corrupt.
    pub fn is_data_loss(&self) -> bool {
        match self {
            Self::Corrupt(_) => true,
            // RocksDB reports a missing SST file only through the operating system's message.
            Self::Database(error) => {
                error.kind() == rocksdb::ErrorKind::Corruption || error.as_ref().contains("No such file or directory")
            }
            Self::Rejected(_)
            | Self::File { .. }
            | Self::OutOfOrder { .. }
            | Self::NoMemory
            | Self::NeedsReopen
            | Self::MessageTooLarge(_)
            | Self::DivergedHistory
            | Self::CrashesEtcd { .. }
            | Self::Dir(_) => false,
        }
    }

    /// Returns true if reading a store file failed with `EIO`. Unlike corruption, this may be transient.
    pub fn is_unreadable(&self) -> bool {
        match self {
            Self::Database(error) => is_read_eio(error.as_ref()),
            Self::File { .. }
            | Self::Rejected(_)
            | Self::Corrupt(_)
            | Self::OutOfOrder { .. }
            | Self::NoMemory
            | Self::NeedsReopen
            | Self::MessageTooLarge(_)
            | Self::DivergedHistory
            | Self::CrashesEtcd { .. }
            | Self::Dir(_) => false,
        }
    }

    /// Returns true if the disk is full. Outside RocksDB, the user's disk quota counts too.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::Database(error) => {
                error.kind() == rocksdb::ErrorKind::IOError && error.as_ref().contains("No space left on device")
            }
            Self::File { source, .. } => full_disk::is_out_of_space(source),
            Self::Rejected(_)
            | Self::Corrupt(_)
            | Self::OutOfOrder { .. }
            | Self::NoMemory
            | Self::NeedsReopen
            | Self::MessageTooLarge(_)
            | Self::DivergedHistory
            | Self::CrashesEtcd { .. }
            | Self::Dir(_) => false,
        }
    }

    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}

/// Returns true if a RocksDB message reports `EIO` on a read. RocksDB exposes the operation and errno only in the
/// message. A failed write loses nothing, because the WAL still has the data.
fn is_read_eio(message: &str) -> bool {
    let operation = message.strip_prefix("IO error: ").and_then(|rest| rest.split(": ").next());
    operation.is_some_and(|operation| operation.contains("read")) && message.contains("Input/output error")
}

/// The reason why the store rejects a request. Every member rejects the same log entry for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("key not found")]
    KeyNotFound,
    #[error("required revision has been compacted")]
    Compacted,
    #[error("required revision is a future revision")]
    FutureRevision,
    #[error("requested lease not found")]
    LeaseNotFound,
    #[error("lease already exists")]
    LeaseExists,
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// A NOSPACE alarm is raised.
    #[error("database space exceeded")]
    NoSpace,
    /// The request would exceed the quota of a prefix.
    #[error("prefix quota exceeded")]
    QuotaExceeded(Box<Refusal>),
    #[error("too many leases: {0}")]
    TooManyLeases(Box<Refusal>),
    #[error(
        "quotas, limits and leader priorities would exceed {} KiB in total: delete some, or use shorter prefixes",
        MAX_POLICY_BYTES >> 10
    )]
    PolicyTooLarge,
    /// A CORRUPT alarm is raised.
    #[error("corrupt cluster")]
    Corrupt,
    #[error(transparent)]
    Auth(#[from] auth::AuthError),
    /// The store doesn't support this kind of request. The string describes the request.
    #[error("{0} is not supported")]
    NotSupported(&'static str),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_eio_on_read_counts_as_unreadable() {
        for (operation, expected) in [
            ("While pread offset 4096 len 812", true),
            ("While reading file sequentially", true),
            ("While appending to file", false),
            ("While fsync", false),
        ] {
            let message = format!("IO error: {operation}: /bread/000035.sst: Input/output error");
            assert_eq!(is_read_eio(&message), expected, "{message}");
        }
        assert!(!is_read_eio("IO error: While pread offset 0 len 53: /000035.sst: Interrupted system call"));
    }
}
