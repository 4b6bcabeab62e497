//! Finds the last version of each key that the recorded changes write.
//!
//! A restore that marks its revision as compacted needs no other. The changes between two backups can be many times as
//! large as the database, because the cluster compacts its history, and the change log doesn't.

use std::collections::HashMap;

use prost::Message;
use quorate_format::revision::{Revision, RevisionKey};
use quorate_proto::mvccpb::KeyValue;
use quorate_restore::database::{Change, Changes};

use super::{Error, Replay};

pub struct LastVersions {
    /// The backup's revision. Later rows are changes.
    base: i64,
    /// The revision at which the changes end.
    pub(super) reached: i64,
    /// Leaves out the keys that the changes both create and delete, so it doesn't grow with their number.
    keys: HashMap<Box<[u8]>, ChangedKey>,
}

struct ChangedKey {
    is_in_backup: bool,
    /// The revision and the size of the last row, unless that deletes the key.
    last: Option<(Revision, usize)>,
}

impl LastVersions {
    /// Reads all changes after the revision `base`.
    pub async fn find(mut replay: Replay, base: i64) -> Result<Self, Error> {
        let read = tokio::task::spawn_blocking(move || {
            let mut versions = Self { base, reached: base, keys: HashMap::new() };
            while let Some(change) = replay.next().map_err(Error::Change)? {
                if let Change::Row { key, value } = change {
                    let (row, bytes) =
                        (RevisionKey::parse(&key).map_err(|error| Error::Change(error.into()))?, value.len());
                    versions.add(row, &KeyValue::decode(value).map_err(|error| Error::Change(error.into()))?, bytes);
                }
            }
            Ok(Self { reached: replay.finish().map_err(Error::ChangesMissing)?.revision, ..versions })
        });
        read.await.unwrap_or(Err(Error::TaskFailed))
    }

    fn add(&mut self, row: RevisionKey, pair: &KeyValue, bytes: usize) {
        let first = ChangedKey { is_in_backup: row.tombstone || pair.version > 1, last: None };
        let key = self.keys.entry(pair.key[..].into()).or_insert(first);
        key.last = (!row.tombstone).then_some((row.revision, bytes));
        if row.tombstone && !key.is_in_backup {
            self.keys.remove(&pair.key[..]);
        }
    }

    /// Returns the size of the changes that are restored.
    pub fn bytes(&self) -> u64 {
        self.keys.values().filter_map(|key| key.last).map(|(_, bytes)| bytes as u64).sum()
    }

    /// Returns whether to leave out a row of the backup or of the changes. A changed key loses its rows in the backup
    /// too, because etcd derives a key's version by counting from its first row.
    pub(super) fn supersede(&self, row: Revision, value: &[u8]) -> bool {
        match KeyValue::decode(value).ok().and_then(|pair| self.keys.get(&pair.key[..])) {
            Some(key) => key.last.is_none_or(|(last, _)| last != row),
            None => row.main > self.base,
        }
    }
}
