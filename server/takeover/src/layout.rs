//! Paths of the files that a conversion reads, stages and keeps.

use std::path::{Path, PathBuf};

use quorate_format::data_dir::MEMBER;

use crate::files::Files;

/// The directories of one member.
#[derive(Clone)]
pub struct Layout {
    pub data_dir: PathBuf,
    pub wal_dir: PathBuf,
    /// The segment size, and the disk for all changes. Only tests replace the defaults.
    pub(crate) options: quorate_wal::Options,
}

impl Layout {
    /// Takes the server's `--data-dir` and `--wal-dir`.
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let wal_dir = wal_dir.map_or_else(|| data_dir.join(MEMBER).join("wal"), Path::to_owned);
        Self { data_dir: data_dir.to_owned(), wal_dir, options: quorate_wal::Options::default() }
    }

    pub(crate) fn files(&self) -> Files<'_> {
        Files(&*self.options.disk)
    }

    pub fn member(&self) -> PathBuf {
        self.data_dir.join(MEMBER)
    }

    pub fn snap_dir(&self) -> PathBuf {
        self.member().join("snap")
    }

    /// Returns the path of etcd's database, or of the marker that replaces it.
    pub fn database(&self) -> PathBuf {
        self.snap_dir().join("db")
    }

    pub fn store(&self) -> PathBuf {
        self.member().join("store")
    }

    /// Returns the path of an import's store while it is written.
    pub(crate) fn partial_store(&self) -> PathBuf {
        self.member().join("store.importing")
    }

    pub(crate) fn staged_store(&self) -> PathBuf {
        self.member().join("store.imported")
    }

    /// Returns the path of a revert's database while it is written.
    pub(crate) fn partial_database(&self) -> PathBuf {
        self.snap_dir().join("db.reverting")
    }

    pub(crate) fn staged_database(&self) -> PathBuf {
        self.snap_dir().join("db.reverted")
    }

    /// Returns the path of the new WAL. It is inside the WAL directory, which may be a mount point.
    pub(crate) fn staged_segment(&self) -> PathBuf {
        self.wal_dir.join("segment.converted")
    }

    pub(crate) fn database_before_import(&self) -> PathBuf {
        self.snap_dir().join("db.before-import")
    }

    /// Returns the path of the file in which `quorate-backup` records the source of a restore.
    pub(crate) fn restored_from(&self) -> PathBuf {
        self.member().join("restored-from")
    }

    pub(crate) fn wal_before_import(&self) -> PathBuf {
        self.wal_dir.join(quorate_wal::PRE_IMPORT_NAME)
    }

    pub fn member_before_revert(&self) -> PathBuf {
        self.member().join(quorate_wal::PRE_REVERT_NAME)
    }

    /// Returns the path of the file with the position of the last entry that a revert has passed to etcd.
    pub(crate) fn last_reverted(&self) -> PathBuf {
        self.member_before_revert().join("last")
    }

    pub fn wal_before_revert(&self) -> PathBuf {
        self.wal_dir.join(quorate_wal::PRE_REVERT_NAME)
    }
}
