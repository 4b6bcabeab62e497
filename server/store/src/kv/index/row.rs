//! The change that one revision made to one key.

use crate::kv::revision::Revision;
use crate::kv::row::{KeyValueRef, RowKey};

/// One version of an existing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// The revision that wrote this version. The value is stored under this revision.
    pub modified: Revision,
    /// The main revision of the put that created the key.
    pub created: i64,
    /// The number of puts since the key was created, including this one. 1 for the first put.
    pub version: i64,
    pub value_bytes: usize,
}

/// A row of the history: one put or one deletion of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Row {
    Put(Version),
    Tombstone(Revision),
}

/// A row that was read from disk at startup, for [`super::Index::restore`].
pub type RestoredRow = Row;

impl Row {
    pub fn from_stored(key: RowKey, pair: &KeyValueRef<'_>) -> Self {
        if key.is_tombstone() {
            return Row::Tombstone(key.revision());
        }
        Row::Put(Version {
            modified: key.revision(),
            created: pair.create_revision,
            version: pair.version,
            value_bytes: pair.value.len(),
        })
    }

    pub fn at(&self) -> Revision {
        match self {
            Row::Put(version) => version.modified,
            Row::Tombstone(at) => *at,
        }
    }

    pub fn live(&self) -> Option<Version> {
        match self {
            Row::Put(version) => Some(*version),
            Row::Tombstone(_) => None,
        }
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.live().map_or(0, |version| version.value_bytes)
    }

    /// Returns the main revision at which the key was created or, if this row is a tombstone, deleted.
    pub(super) fn liveness_revision(&self) -> i64 {
        match self {
            Row::Put(version) => version.created,
            Row::Tombstone(at) => at.main,
        }
    }

    /// Returns the version that a put at `at` creates if the newest row of the key is `before`.
    pub(super) fn put_after(before: Option<Row>, at: Revision, value_bytes: usize) -> Version {
        match before.and_then(|row| row.live()) {
            Some(before) => Version { modified: at, version: before.version + 1, value_bytes, ..before },
            None => Version { modified: at, created: at.main, version: 1, value_bytes },
        }
    }
}
