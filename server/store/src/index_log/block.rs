//! The blocks of an index log. Each has its kind in one byte, the length of its payload in four, and then its rows.
//!
//! Numbers are varints. A revision is stored as the difference from the previous row's, and a key without the prefix
//! that it shares with the previous one.

use quorate_format::protobuf::{put_varint, take_varint};

use crate::kv::index::{Row, Version};
use crate::kv::revision::Revision;
use crate::kv::row::{KeyValueRef, RowKey};

pub const HEADER_BYTES: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Rows in the order of their keys, which come after those of earlier blocks.
    Added = 1,
    /// The keys of rows in earlier blocks.
    Removed = 2,
}

/// What the state in memory needs from a stored row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexedRow<'a> {
    pub row_key: RowKey,
    pub key: &'a [u8],
    pub row: Row,
    pub lease: i64,
    /// Size of the encoded `KeyValue`.
    pub stored_bytes: usize,
}

impl<'a> IndexedRow<'a> {
    pub fn parse(key: &[u8], value: &'a [u8]) -> Option<Self> {
        let (row_key, pair) = (RowKey::parse(key)?, KeyValueRef::parse(value)?);
        let lease = if row_key.is_tombstone() { 0 } else { pair.lease };
        Some(Self { row_key, key: pair.key, row: Row::from_stored(row_key, &pair), lease, stored_bytes: value.len() })
    }
}

pub struct Encoder {
    bytes: Vec<u8>,
    main: i64,
    key: Vec<u8>,
    pub rows: u64,
    pub last: Option<RowKey>,
}

impl Encoder {
    pub fn new(kind: Kind) -> Self {
        Self { bytes: vec![kind as u8, 0, 0, 0, 0], main: 0, key: Vec::new(), rows: 0, last: None }
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a row to a block of [`Kind::Removed`].
    pub fn push_row_key(&mut self, row_key: RowKey) {
        let Revision { main, sub } = row_key.revision();
        self.push_numbers([main.wrapping_sub(self.main), sub, row_key.is_tombstone().into()]);
        (self.main, self.rows, self.last) = (main, self.rows + 1, Some(row_key));
    }

    /// Adds a row to a block of [`Kind::Added`].
    pub fn push(&mut self, row: IndexedRow<'_>) {
        self.push_row_key(row.row_key);
        let shared = self.key.iter().zip(row.key).take_while(|(one, other)| one == other).count();
        let suffix = &row.key[shared..];
        self.push_numbers([shared, suffix.len(), row.stored_bytes].map(|bytes| bytes as i64));
        self.bytes.extend_from_slice(suffix);
        self.key.truncate(shared);
        self.key.extend_from_slice(suffix);
        if let Row::Put(Version { modified, created, version, value_bytes }) = row.row {
            self.push_numbers([modified.main.wrapping_sub(created), version, value_bytes as i64, row.lease]);
        }
    }

    fn push_numbers<const N: usize>(&mut self, numbers: [i64; N]) {
        numbers.into_iter().for_each(|number| put_varint(&mut self.bytes, number as u64));
    }

    pub fn finish(mut self) -> Vec<u8> {
        let length = (self.bytes.len() - HEADER_BYTES) as u32;
        self.bytes[1..HEADER_BYTES].copy_from_slice(&length.to_le_bytes());
        self.bytes
    }
}

/// Returns the size of the block that begins with `header`.
pub fn size_bytes([_, length @ ..]: [u8; HEADER_BYTES]) -> u64 {
    HEADER_BYTES as u64 + u64::from(u32::from_le_bytes(length))
}

/// Its methods return `None` if the block is malformed.
pub struct Decoder<'a> {
    pub kind: Kind,
    rest: &'a [u8],
    main: i64,
    key: Vec<u8>,
}

impl<'a> Decoder<'a> {
    pub fn new(block: &'a [u8]) -> Option<Self> {
        let kind = [Kind::Added, Kind::Removed].into_iter().find(|kind| block.first() == Some(&(*kind as u8)))?;
        Some(Self { kind, rest: block.get(HEADER_BYTES..)?, main: 0, key: Vec::new() })
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub fn row_key(&mut self) -> Option<RowKey> {
        let [difference, sub, is_tombstone] = self.numbers()?;
        self.main = self.main.wrapping_add(difference);
        let revision = Revision::new(self.main, sub);
        Some(if is_tombstone == 0 { RowKey::put(revision) } else { RowKey::tombstone(revision) })
    }

    pub fn row(&mut self) -> Option<IndexedRow<'_>> {
        let row_key = self.row_key()?;
        let [shared, suffix_bytes, stored_bytes] = self.numbers()?.map(|bytes| bytes as usize);
        self.key.truncate(shared);
        self.key.extend_from_slice(self.rest.split_off(..suffix_bytes)?);
        let modified = row_key.revision();
        let (row, lease) = if row_key.is_tombstone() {
            (Row::Tombstone(modified), 0)
        } else {
            let [age, version, value_bytes, lease] = self.numbers()?;
            let (created, value_bytes) = (modified.main.wrapping_sub(age), value_bytes as usize);
            (Row::Put(Version { modified, created, version, value_bytes }), lease)
        };
        Some(IndexedRow { row_key, key: &self.key, row, lease, stored_bytes })
    }

    fn numbers<const N: usize>(&mut self) -> Option<[i64; N]> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = take_varint(&mut self.rest)? as i64;
        }
        Some(numbers)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_round_trip(rows: Vec<([u32; 2], bool, [i64; 3], Vec<bool>, u8)>) {
            let stored = Vec::from_iter(rows.iter().map(|([main, sub], is_put, [created, version, lease], key, bytes)| {
                let revision = Revision::new((*main).into(), (*sub).into());
                let (key, value) = (Vec::from_iter(key.iter().map(|bit| u8::from(*bit))), vec![0; (*bytes).into()]);
                let pair = KeyValueRef { key: &key, value: &value, lease: *lease, ..KeyValueRef::default() };
                let pair = KeyValueRef { create_revision: *created, version: *version, ..pair };
                (if *is_put { RowKey::put(revision) } else { RowKey::tombstone(revision) }, pair.encode())
            }));
            let rows = || stored.iter().map(|(key, value)| IndexedRow::parse(key.as_bytes(), value).unwrap());
            let mut encoder = Encoder::new(Kind::Added);
            rows().for_each(|row| encoder.push(row));
            let block = encoder.finish();
            prop_assert_eq!(size_bytes(*block.first_chunk().unwrap()), block.len() as u64);
            let mut decoder = Decoder::new(&block).unwrap();
            for row in rows() {
                prop_assert_eq!(decoder.row(), Some(row));
            }
            prop_assert!(decoder.is_empty());
        }
    }
}
