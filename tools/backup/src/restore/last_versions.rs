//! Finds the last version of each key that the recorded changes write.
//!
//! A restore that marks its revision as compacted needs no other. The changes between two backups can be many times as
//! large as the database, because the cluster compacts its history, and the change log doesn't.

use std::collections::HashMap;

use prost::Message;
use quorate_format::bbolt::{self, Reader};
use quorate_format::revision::{Revision, RevisionKey};
use quorate_proto::mvccpb::KeyValue;
use quorate_restore::database::{Change, Changes};

use super::{Error, Replay};

const PAGE_BYTES: usize = 4096;
/// A row's key, and its element in a leaf page.
const ROW_OVERHEAD_BYTES: usize = 40;

pub struct LastVersions {
    /// The backup's revision. Later rows are changes.
    base: i64,
    /// The revision at which the changes end.
    pub reached: i64,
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
            Ok(Self { reached: replay.finish()?.revision, ..versions })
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

    /// Returns an upper bound of the space that the restored keys take in a database. Reads the whole snapshot.
    pub(super) fn kept_bytes(&self, snapshot: &Reader) -> Result<u64, bbolt::Error> {
        // A row can leave almost its own size unused, but less than a page.
        let in_pages = |bytes: usize| (ROW_OVERHEAD_BYTES + bytes + bytes.min(PAGE_BYTES)) as u64;
        let mut bytes = self.keys.values().filter_map(|key| key.last).map(|(_, bytes)| in_pages(bytes)).sum();
        let bucket = snapshot.bucket(b"key")?;
        let mut rows = bucket.as_ref().map(|bucket| bucket.rows());
        while let Some(row) = rows.as_mut().map_or(Ok(None), |rows| rows.next())? {
            bytes += if self.changed_key(&row.value).is_some() { 0 } else { in_pages(row.value.len()) };
        }
        Ok(bytes)
    }

    fn changed_key(&self, value: &[u8]) -> Option<&ChangedKey> {
        self.keys.get(&KeyValue::decode(value).ok()?.key[..])
    }

    /// Returns whether to leave out a row of the backup or of the changes. A changed key loses its rows in the backup
    /// too, because etcd derives a key's version by counting from its first row.
    pub(super) fn supersede(&self, row: Revision, value: &[u8]) -> bool {
        match self.changed_key(value) {
            Some(key) => key.last.is_none_or(|(last, _)| last != row),
            None => row.main > self.base,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_format::bbolt::Writer;

    use super::*;

    #[test]
    fn overwritten_keys_of_the_backup_need_space_only_once() {
        let pair = |key: &'static str, version| KeyValue {
            key: key.into(),
            value: vec![0; 1 << 20].into(),
            version,
            ..KeyValue::default()
        };
        let mut writer = Writer::create(tempfile::tempfile().unwrap()).unwrap();
        let mut rows = writer.bucket("key").unwrap();
        for (main, key) in (2..).zip(["unchanged", "overwritten"]) {
            rows.put(&Revision::new(main, 0).to_bytes(), &pair(key, 1).encode_to_vec()).unwrap();
        }
        rows.finish().unwrap();
        let snapshot = Reader::new(writer.finish().unwrap().0).unwrap();
        let mut versions = LastVersions { base: 3, reached: 5, keys: HashMap::new() };
        for main in [4, 5] {
            versions.add(RevisionKey::put(Revision::new(main, 0)), &pair("overwritten", main - 2), 1 << 20);
        }
        assert_eq!(versions.kept_bytes(&snapshot).unwrap() >> 20, 2);
    }
}
