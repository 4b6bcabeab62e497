//! etcd's HashKV: a hash over the history of keys. It is equal on all members, even if some have compacted further than
//! others.
//!
//! The hash is the CRC-32C of the bucket name `key`, followed by the key and value bytes of all rows up to the hashed
//! revision, in revision order. A row at or below the compact revision counts only if a compaction at the hashed
//! revision would keep it. Such a row is the version of a live key at that revision. A tombstone exactly at the compact
//! revision never counts. The rules come from etcd 3.7, `server/storage/mvcc/hash.go` and `key_index.go`.

use std::collections::{HashMap, HashSet};

use crate::protobuf::{Value, take_field};
use crate::revision::{Revision, RevisionKey};

/// Hash computation over rows in revision order.
#[derive(Debug, Clone)]
pub struct Hasher {
    crc: u32,
    compact_revision: i64,
    revision: i64,
}

impl Hasher {
    /// Starts a hash. `compact_revision` is the last compaction that was requested, or -1 before the first one.
    /// `revision` is the last one to hash.
    pub fn new(compact_revision: i64, revision: i64) -> Self {
        Self { crc: crc32c::crc32c(b"key"), compact_revision, revision }
    }

    /// Adds a row. `bytes` is the row's key as stored, 17 or 18 bytes, and `key` is the same key parsed. `kept` returns
    /// whether a compaction at the hashed revision would keep a row. It is called only for rows at or below the compact
    /// revision.
    ///
    /// If no key is alive at the hashed revision, `kept` must return true for every row: etcd hashes them all in this
    /// case.
    pub fn row(&mut self, key: RevisionKey, bytes: &[u8], value: &[u8], kept: impl FnOnce(Revision) -> bool) {
        let RevisionKey { revision, tombstone } = key;
        if revision.main > self.revision || (tombstone && revision.main == self.compact_revision) {
            return;
        }
        if revision.main <= self.compact_revision && !kept(revision) {
            return;
        }
        self.crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, bytes), value);
    }

    /// Adds rows to the hash from their precomputed checksum, for rows that are no longer stored. `crc` is the CRC-32C
    /// of their concatenated keys and values, and `bytes` their total length. No revision filter is applied.
    pub fn rows_by_checksum(&mut self, crc: u32, bytes: usize) {
        self.crc = crc32c::crc32c_combine(self.crc, crc, bytes);
    }

    pub fn finish(&self) -> u32 {
        self.crc
    }
}

/// Computes which revisions of a database a compaction would keep. Expects rows in revision order, and holds one
/// revision per key in memory.
#[derive(Debug, Default)]
pub struct KeepSet {
    at_revision: i64,
    keys: HashMap<Vec<u8>, Key>,
}

/// The current generation of a key: the time from its creation to its deletion.
#[derive(Debug, Default)]
struct Key {
    exists: bool,
    /// The newest version in this generation at or below `at_revision`.
    newest: Option<Revision>,
    /// True once the key has been deleted at or after the hashed revision. Later rows then can't change which version a
    /// compaction at that revision would keep.
    settled: bool,
}

/// Error for a row whose value isn't an encoded `mvccpb.KeyValue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the value at revision {0} is not an encoded KeyValue")]
pub struct NotAKeyValue(pub Revision);

impl KeepSet {
    /// Creates an empty set. `at_revision` is the hashed revision.
    pub fn new(at_revision: i64) -> Self {
        Self { at_revision, keys: HashMap::new() }
    }

    pub fn row(&mut self, key: RevisionKey, value: &[u8]) -> Result<(), NotAKeyValue> {
        let user_key = user_key(value).ok_or(NotAKeyValue(key.revision))?;
        // The entry API would copy the key of every row.
        if !self.keys.contains_key(user_key) {
            // A key starts as existing, because its first row may be a tombstone whose earlier versions were compacted.
            // That tombstone must still count as a deletion.
            self.keys.insert(user_key.to_vec(), Key { exists: true, ..Key::default() });
        }
        let Some(state) = self.keys.get_mut(user_key) else { return Ok(()) };
        if state.settled {
            return Ok(());
        }
        if !key.tombstone {
            state.exists = true;
            if key.revision.main <= self.at_revision {
                state.newest = Some(key.revision);
            }
            return Ok(());
        }
        // Ignore a tombstone for a key that is already deleted.
        if !state.exists {
            return Ok(());
        }
        state.exists = false;
        state.settled = key.revision.main >= self.at_revision;
        if key.revision.main <= self.at_revision {
            state.newest = None;
        }
        Ok(())
    }

    /// Returns the `kept` function for [`Hasher::row`]. If no revision is kept, it returns true for every row.
    pub fn finish(self) -> impl Fn(Revision) -> bool {
        let kept: HashSet<Revision> = self.keys.into_values().filter_map(|key| key.newest).collect();
        move |revision| kept.is_empty() || kept.contains(&revision)
    }
}

/// Returns field 1 of a `mvccpb.KeyValue`, or an empty key if the field is missing. Returns `None` if `value` is
/// malformed.
pub fn user_key(mut value: &[u8]) -> Option<&[u8]> {
    let mut key: &[u8] = &[];
    while !value.is_empty() {
        if let (1, Value::Bytes(bytes)) = take_field(&mut value)? {
            key = bytes;
        }
    }
    Some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(key: &str) -> Vec<u8> {
        let mut value = vec![0x0a, key.len() as u8];
        value.extend(key.as_bytes());
        value
    }

    /// Returns the main revisions that a compaction keeps. Each row is (main revision, key, is tombstone).
    fn kept(rows: &[(i64, &str, bool)], at_revision: i64) -> Vec<i64> {
        let mut set = KeepSet::new(at_revision);
        for (main, key, tombstone) in rows {
            set.row(RevisionKey { revision: Revision::new(*main, 0), tombstone: *tombstone }, &value(key)).unwrap();
        }
        let kept = set.finish();
        rows.iter().map(|row| row.0).filter(|main| kept(Revision::new(*main, 0))).collect()
    }

    #[test]
    fn compaction_keeps_current_version_of_each_live_key() {
        let rows =
            [(2, "a", false), (3, "b", false), (4, "a", false), (5, "b", true), (6, "b", false), (7, "a", false)];
        assert_eq!(kept(&rows, 2), [2]);
        assert_eq!(kept(&rows, 3), [2, 3]);
        assert_eq!(kept(&rows, 4), [3, 4]);
        assert_eq!(kept(&rows, 5), [4], "a deletion exactly there isn't kept");
        assert_eq!(kept(&rows, 6), [4, 6]);
        assert_eq!(kept(&rows, 9), [6, 7]);
    }

    #[test]
    fn all_rows_are_hashed_when_every_key_is_deleted() {
        let rows = [(2, "a", false), (3, "a", true)];
        assert_eq!(kept(&rows, 3), [2, 3]);
    }

    #[test]
    fn recreated_key_is_kept_when_its_history_starts_with_tombstone() {
        let rows = [(5, "a", true), (6, "a", true), (7, "a", false), (8, "b", false)];
        assert_eq!(kept(&rows, 7), [7]);
        assert_eq!(kept(&rows, 8), [7, 8]);
    }

    #[test]
    fn hash_from_precomputed_crc_equals_hash_of_each_row() {
        let rows = [2, 3, 4].map(|main| RevisionKey { revision: Revision::new(main, 0), tombstone: main == 3 });
        let (mut hasher, mut by_checksum) = (Hasher::new(-1, 5), Hasher::new(-1, 5));
        let (mut crc, mut length) = (0, 0);
        for row in rows {
            let (bytes, end) = row.to_bytes();
            hasher.row(row, &bytes[..end], &value("a"), |_| true);
            crc = crc32c::crc32c_append(crc32c::crc32c_append(crc, &bytes[..end]), &value("a"));
            length += end + value("a").len();
        }
        by_checksum.rows_by_checksum(crc, length);
        by_checksum.rows_by_checksum(0, 0);
        assert_eq!(by_checksum.finish(), hasher.finish());
    }

    #[test]
    fn hash_skips_later_rows_and_tombstone_at_compact_revision() {
        let hash = |rows: &[(i64, bool)]| {
            let mut hasher = Hasher::new(3, 5);
            for (main, tombstone) in rows {
                let key = RevisionKey { revision: Revision::new(*main, 0), tombstone: *tombstone };
                let (bytes, len) = key.to_bytes();
                hasher.row(key, &bytes[..len], &value("a"), |revision| revision.main == 2);
            }
            hasher.finish()
        };
        let plain = hash(&[(2, false), (4, false), (5, true)]);
        assert_eq!(hash(&[(1, false), (2, false), (3, true), (4, false), (5, true), (6, false)]), plain);
        assert_ne!(hash(&[(2, false), (4, false)]), plain);
    }
}
