//! Finds the rows of a snapshot that would survive a compaction at its revision, with bounded memory.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use quorate_format::bbolt::Bucket;
use quorate_format::hash_kv::{NotAKeyValue, user_key};
use quorate_format::revision::RevisionKey;

use crate::contents::Error;

/// Maximum number of keys in memory (18 MB). The rows of further keys go to temporary files, with 12 bytes each.
pub const KEYS_MAX: usize = 900_000;
/// Number of hash bits that select a temporary file. With more than 58 million keys, the files are split again.
const PARTITION_BITS: u32 = 6;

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
    ///
    /// Reads the rows once. `spool` is a directory for temporary files.
    pub fn find(keys: &Bucket<'_>, revision: i64, keys_max: usize, spool: &Path) -> Result<Self, Error> {
        let seed = RandomState::new();
        let mut states = KeyStates::new(keys_max, spool);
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
            let deleted = if key.revision.main == revision { DELETED_AT_REVISION } else { DELETED };
            states.add(hash, if key.tombstone { deleted } else { number }).map_err(Error::Spool)?;
        }
        let mut live = Self::default();
        states.finish(&mut live).map_err(Error::Spool)?;
        Ok(live)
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

/// The state of each key, by its hash: the index of its newest row, or that it is deleted.
struct KeyStates<'a> {
    in_memory: HashMap<u64, u32>,
    keys_max: usize,
    /// The rows of the keys that didn't fit into memory, by partition. All rows of a key are in one file, in order.
    spilled: HashMap<u64, BufWriter<File>>,
    spool: &'a Path,
}

impl<'a> KeyStates<'a> {
    fn new(keys_max: usize, spool: &'a Path) -> Self {
        Self { in_memory: HashMap::with_capacity(keys_max), keys_max, spilled: HashMap::new(), spool }
    }

    /// Adds a row. `state` is its index, or the kind of deletion.
    fn add(&mut self, hash: u64, state: u32) -> io::Result<()> {
        let has_room = self.in_memory.len() < self.keys_max;
        match self.in_memory.get_mut(&hash) {
            Some(&mut DELETED_AT_REVISION) => {}
            // The key is already deleted, so another deletion changes nothing.
            Some(&mut DELETED) if state >= DELETED_AT_REVISION => {}
            Some(known) => *known = state,
            None if has_room => drop(self.in_memory.insert(hash, state)),
            None => return self.spill(hash, state),
        }
        Ok(())
    }

    fn spill(&mut self, hash: u64, state: u32) -> io::Result<()> {
        let file = match self.spilled.entry(hash % (1 << PARTITION_BITS)) {
            Entry::Occupied(file) => file.into_mut(),
            Entry::Vacant(slot) => slot.insert(BufWriter::new(tempfile::tempfile_in(self.spool)?)),
        };
        // After the rotation, other bits select the partition if this file is split again.
        file.write_all(&hash.rotate_right(PARTITION_BITS).to_le_bytes())?;
        file.write_all(&state.to_le_bytes())
    }

    /// Adds the newest row of each live key to `live`.
    fn finish(self, live: &mut LiveRows) -> io::Result<()> {
        self.in_memory.into_values().filter(|state| *state < DELETED_AT_REVISION).for_each(|number| live.set(number));
        for file in self.spilled.into_values() {
            let mut file = BufReader::new(file.into_inner()?);
            file.rewind()?;
            let mut partition = Self::new(self.keys_max, self.spool);
            let (mut hash, mut state) = ([0; 8], [0; 4]);
            while !file.fill_buf()?.is_empty() {
                file.read_exact(&mut hash)?;
                file.read_exact(&mut state)?;
                partition.add(u64::from_le_bytes(hash), u32::from_le_bytes(state))?;
            }
            drop(file);
            partition.finish(live)?;
        }
        Ok(())
    }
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

    #[test]
    fn partition_that_exceeds_memory_is_split_again() {
        let (spool, mut live) = (tempfile::tempdir().unwrap(), LiveRows::default());
        let mut states = KeyStates::new(3, spool.path());
        // All keys share the first partition. Each is written twice, and every third is then deleted.
        let hash = |number: u32| u64::from(number % 300) << PARTITION_BITS;
        (0..600).for_each(|number| states.add(hash(number), number).unwrap());
        (0..300).step_by(3).for_each(|number| states.add(hash(number), DELETED).unwrap());
        assert_eq!((states.in_memory.len(), states.spilled.len()), (3, 1));
        states.finish(&mut live).unwrap();
        assert!((0..600).all(|number| live.contains(number) == (number >= 300 && number % 3 != 0)));
        assert_eq!(std::fs::read_dir(spool.path()).unwrap().count(), 0);
    }

    proptest! {
        #[test]
        fn spilling_scan_keeps_same_rows_as_in_memory_key_set(rows in rows(), revision in 1i64..24, keys_max in 1usize..8) {
            let reader = database(&rows);
            let keys = reader.bucket(b"key").unwrap().unwrap();
            let live = LiveRows::find(&keys, revision, keys_max, &std::env::temp_dir()).unwrap();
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
