//! Finds the rows of a snapshot that would survive a compaction at its revision, with bounded memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use quorate_format::bbolt::Bucket;
use quorate_format::hash_kv::{NotAKeyValue, user_key};
use quorate_format::revision::RevisionKey;

use crate::contents::Error;

/// Maximum number of keys tracked in one pass over the rows (18 MB). Larger keyspaces take several passes.
pub const KEYS_MAX: usize = 900_000;

/// State of a key that has no live version.
const DELETED: u32 = u32::MAX;
/// State of a key deleted exactly at the compaction revision. As in etcd, later writes in the same transaction are
/// ignored.
const DELETED_AT_REVISION: u32 = u32::MAX - 1;

/// A bitmap of the MVCC rows that survive compaction, indexed in revision order.
#[derive(Debug, Default)]
pub struct LiveRows {
    bits: Vec<u64>,
    has_rows: bool,
}

impl LiveRows {
    /// Finds the surviving rows. Keys are identified by randomly seeded 64-bit hashes. With a million keys, one run in
    /// 37 million has a collision, which shows up as a hash mismatch between snapshot and member.
    pub fn find(keys: &Bucket<'_>, revision: i64, keys_max: usize) -> Result<Self, Error> {
        let seed = RandomState::new();
        let mut live = Self::default();
        let mut from = 0;
        loop {
            let (newest, to) = scan_hash_range(keys, revision, keys_max, &seed, from)?;
            for number in newest.into_values().filter(|number| *number < DELETED_AT_REVISION) {
                live.set(number);
            }
            match to.checked_add(1) {
                Some(next) => from = next,
                None => return Ok(live),
            }
        }
    }

    fn set(&mut self, number: u32) {
        let (word, bit) = (number as usize / 64, number % 64);
        if self.bits.len() <= word {
            self.bits.resize(word + 1, 0);
        }
        self.bits[word] |= 1 << bit;
        self.has_rows = true;
    }

    /// Returns whether the row with this index survives compaction, and so counts toward the KV hash. If no row
    /// survives, all rows count, because etcd's `HashKV` doesn't filter by an empty set.
    pub fn contains(&self, number: u32) -> bool {
        let word = self.bits.get(number as usize / 64).copied().unwrap_or_default();
        !self.has_rows || word >> (number % 64) & 1 == 1
    }
}

/// Finds the newest row of each key in one pass over the snapshot. To bound memory, a pass covers only a range of key
/// hashes, which starts at `from` and is halved whenever it exceeds `keys_max` keys. Returns the row index for each key
/// hash, and the end of the range.
fn scan_hash_range(
    keys: &Bucket<'_>,
    revision: i64,
    keys_max: usize,
    seed: &RandomState,
    from: u64,
) -> Result<(HashMap<u64, u32>, u64), Error> {
    let mut newest: HashMap<u64, u32> = HashMap::with_capacity(keys_max);
    let mut to = u64::MAX;
    let mut rows = keys.rows();
    for number in 0.. {
        let Some(row) = rows.next()? else { break };
        let key = RevisionKey::parse(&row.key)?;
        if key.revision.main > revision {
            break;
        }
        if number >= DELETED_AT_REVISION {
            return Err(Error::TooMany);
        }
        let hash = seed.hash_one(user_key(&row.value).ok_or(NotAKeyValue(key.revision))?);
        if hash < from {
            continue;
        }
        while newest.len() >= keys_max && hash <= to && !newest.contains_key(&hash) {
            to = from.midpoint(to);
            newest.retain(|hash, _| *hash <= to);
        }
        if hash > to {
            continue;
        }
        let deleted_state = if key.revision.main == revision { DELETED_AT_REVISION } else { DELETED };
        let is_put = !key.tombstone;
        newest
            .entry(hash)
            .and_modify(|state| match *state {
                DELETED_AT_REVISION => {}
                // The key is already deleted, so another deletion changes nothing.
                DELETED if !is_put => {}
                _ => *state = if is_put { number } else { deleted_state },
            })
            .or_insert(if is_put { number } else { deleted_state });
    }
    Ok((newest, to))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_format::bbolt::{Reader, Writer};
    use quorate_format::hash_kv::KeepSet;
    use quorate_format::revision::Revision;

    use super::*;

    /// Rows as (main revision, sub-revision, key, is tombstone).
    type Rows = Vec<(i64, i64, u8, bool)>;

    fn database(rows: &Rows) -> Reader {
        let mut writer = Writer::create(tempfile::tempfile().unwrap()).unwrap();
        let mut bucket = writer.bucket("key").unwrap();
        for (main, sub, key, tombstone) in rows {
            let (bytes, len) = RevisionKey { revision: Revision::new(*main, *sub), tombstone: *tombstone }.to_bytes();
            bucket.put(&bytes[..len], &[0x0a, 1, *key]).unwrap();
        }
        bucket.finish().unwrap();
        Reader::new(writer.finish().unwrap().0).unwrap()
    }

    fn rows() -> impl Strategy<Value = Rows> {
        let change = prop::collection::vec((0u8..6, any::<bool>()), 1..4);
        prop::collection::vec(change, 0..20).prop_map(|changes| {
            let numbered = (2..).zip(changes);
            let rows = numbered.flat_map(|(main, writes)| {
                (0..).zip(writes).map(move |(sub, (key, tombstone))| (main, sub, key, tombstone))
            });
            rows.collect()
        })
    }

    proptest! {
        #[test]
        fn multi_pass_scan_keeps_same_rows_as_in_memory_key_set(rows in rows(), revision in 1i64..24, keys_max in 2usize..8) {
            let reader = database(&rows);
            let live = LiveRows::find(&reader.bucket(b"key").unwrap().unwrap(), revision, keys_max).unwrap();
            let mut set = KeepSet::new(revision);
            for (main, sub, key, tombstone) in &rows {
                let at = RevisionKey { revision: Revision::new(*main, *sub), tombstone: *tombstone };
                set.row(at, &[0x0a, 1, *key]).unwrap();
            }
            let expected = set.finish();
            for (number, (main, sub, ..)) in (0..).zip(rows.iter()).filter(|(_, row)| row.0 <= revision) {
                prop_assert_eq!(live.contains(number), expected(Revision::new(*main, *sub)), "{}", number);
            }
        }
    }
}
