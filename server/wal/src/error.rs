//! WAL errors.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::position::Position;
use quorate_machine::{disk, full_disk};

/// An error from opening or using the WAL.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} holds no write-ahead log: start the member with its own data directory, or as a new member", .0.display())]
    Missing(PathBuf),
    #[error("{} already holds a write-ahead log: a new member needs an empty data directory", .0.display())]
    Exists(PathBuf),
    #[error("the WAL {} is in use by another process; stop that server, or give this one its own --wal-dir", .0.display())]
    InUse(PathBuf),
    #[error(
        "{} is not the name of a WAL segment (16 hex digits, '-', 16 hex digits, '.wal'): move the file out of the \
         directory, or rename it back if it is one",
        .0.display()
    )]
    BadName(PathBuf),
    #[error("WAL segment {missing:#018x} is missing before {}", before.display())]
    MissingSegment { missing: u64, before: PathBuf },
    #[error("{} is corrupt at byte {offset}: {reason}", file.display())]
    Corrupt { file: PathBuf, offset: u64, reason: String },
    #[error(
        "{} ends at byte {end}, but the WAL was fsynced through byte {offset} of segment {sequence:#018x}: the disk \
         has lost the last writes, which may have been acknowledged",
        file.display()
    )]
    SyncedDataLost { file: PathBuf, end: u64, sequence: u64, offset: u64 },
    #[error("the WAL in {} has no snapshot marker to start from", .0.display())]
    NoSnapshotMarker(PathBuf),

    /// A write or fsync has failed. The WAL writes nothing more, and the process should stop.
    #[error("the write-ahead log has failed")]
    Failed(#[from] WriteFailure),
    #[error("the write-ahead log is closed")]
    Closed,

    #[error(
        "entry {found} does not follow {last}: append entries one after the other, and truncate before replacing any"
    )]
    NotConsecutive { last: Position, found: Position },
    #[error("entry {found} has a lower term than {last} before it")]
    TermRegressed { last: Position, found: Position },
    #[error("configuration change {0} is empty")]
    EmptyConfChange(Position),
    #[error("the term of the hard state would decrease from {last} to {found}")]
    HardStateRegressed { last: u64, found: u64 },
    /// Happens only if a leader sends entries that conflict with committed ones.
    #[error(
        "the other members have lost entries that this one knows to be committed, {} to {committed}. Keep this data \
         directory: it may be the only complete copy. docs/operate/recovery.md explains how to create a new cluster \
         from it",
        index + 1
    )]
    TruncatesCommitted { index: u64, committed: u64 },
    #[error("entry {index} is purged, the first is {first_index}")]
    Purged { index: u64, first_index: u64 },
}

impl Error {
    /// Returns whether data that was once durable is missing or has changed.
    pub fn is_data_loss(&self) -> bool {
        matches!(
            self,
            Self::Corrupt { .. }
                | Self::SyncedDataLost { .. }
                | Self::MissingSegment { .. }
                | Self::NoSnapshotMarker(_)
        )
    }

    /// Returns whether reading a WAL file failed with `EIO`. Unlike corruption, this may be transient.
    pub fn is_unreadable(&self) -> bool {
        let Self::Io { action, source, .. } = self else { return false };
        // Recovery reads the end of the WAL in order to rewrite it, so that action counts as a read.
        matches!(*action, "read" | "rewrite the end of") && disk::is_unreadable(source)
    }

    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }
}

/// The failed write or fsync that poisoned the WAL. The data may or may not be on disk, so it must neither be
/// acknowledged nor be proposed again as if it had failed.
///
/// An fsync is never retried: after a failure, the kernel may have marked the lost pages clean (Rebello et al., "Can
/// Applications Recover from fsync Failures?", ATC 2020).
#[derive(Debug, Clone)]
pub struct WriteFailure {
    action: &'static str,
    path: PathBuf,
    source: Arc<io::Error>,
}

impl WriteFailure {
    pub(super) fn new(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self { action, path: path.to_owned(), source: Arc::new(source) }
    }

    /// Returns whether the disk or the quota is full. After a restart, the WAL works without more space until the
    /// current segment is full.
    pub fn is_out_of_space(&self) -> bool {
        full_disk::is_out_of_space(&self.source)
    }

    pub(super) fn to_io(&self) -> io::Error {
        io::Error::new(self.source.kind(), self.clone())
    }
}

impl fmt::Display for WriteFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = if self.is_out_of_space() { " (free some space)" } else { "" };
        write!(f, "{} {}{advice}", self.action, self.path.display())
    }
}

impl std::error::Error for WriteFailure {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&*self.source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_eio_on_read_counts_as_unreadable() {
        const EIO: i32 = 5;
        const EINTR: i32 = 4;
        for (action, code, expected) in
            [("read", EIO, true), ("rewrite the end of", EIO, true), ("sync", EIO, false), ("read", EINTR, false)]
        {
            let error = Error::io(action, Path::new("0.wal"))(io::Error::from_raw_os_error(code));
            assert_eq!(error.is_unreadable(), expected, "{action} {code}");
        }
    }
}
