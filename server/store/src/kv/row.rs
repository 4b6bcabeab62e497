//! The storage format of one version of a key: etcd's revision key, and an encoded `mvccpb.KeyValue`.

use bytes::Bytes;
use quorate_format::protobuf::{put_varint, take_varint, varint_len};
use quorate_format::revision::{REVISION_BYTES, RevisionKey};

use super::revision::Revision;
use crate::error::Error;

const TOMBSTONE_KEY_BYTES: usize = REVISION_BYTES + 1;

/// An encoded [`RevisionKey`], which is the key of a row. Rows are sorted in the order in which they were written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey {
    bytes: [u8; TOMBSTONE_KEY_BYTES],
    length: u8,
}

impl RowKey {
    pub fn put(revision: Revision) -> Self {
        RevisionKey::put(revision).into()
    }

    pub fn tombstone(revision: Revision) -> Self {
        RevisionKey::tombstone(revision).into()
    }

    /// Parses the key of a row. Returns `None` if `bytes` is malformed.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        RevisionKey::parse(bytes).ok().map(Self::from)
    }

    pub fn revision(&self) -> Revision {
        let [a, b, c, d, e, f, g, h, _, i, j, k, l, m, n, o, p, _] = self.bytes;
        Revision::new(i64::from_be_bytes([a, b, c, d, e, f, g, h]), i64::from_be_bytes([i, j, k, l, m, n, o, p]))
    }

    pub fn is_tombstone(&self) -> bool {
        usize::from(self.length) == TOMBSTONE_KEY_BYTES
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    /// Returns the smallest key after this one.
    pub fn successor(&self) -> Vec<u8> {
        [self.as_bytes(), &[0]].concat()
    }

    /// Returns a key that is sorted before all rows of the main revision `main`, and after all rows of earlier
    /// revisions.
    pub fn bound(main: i64) -> [u8; 8] {
        main.to_be_bytes()
    }
}

impl From<RevisionKey> for RowKey {
    fn from(key: RevisionKey) -> Self {
        let (mut bytes, length) = key.to_bytes();
        bytes[length..].fill(0);
        Self { bytes, length: length as u8 }
    }
}

impl AsRef<[u8]> for RowKey {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl std::fmt::Debug for RowKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.revision(), if self.is_tombstone() { "t" } else { "" })
    }
}

/// The fields of an `mvccpb.KeyValue`, borrowed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyValueRef<'a> {
    pub key: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub value: &'a [u8],
    pub lease: i64,
}

// The tag of each field: its number and wire type. A tag takes one byte, because all numbers are below 16.
const KEY: u8 = 1 << 3 | 2;
const CREATE_REVISION: u8 = 2 << 3;
const MOD_REVISION: u8 = 3 << 3;
const VERSION: u8 = 4 << 3;
const VALUE: u8 = 5 << 3 | 2;
const LEASE: u8 = 6 << 3;

impl<'a> KeyValueRef<'a> {
    /// Encodes the fields in the order of their numbers and omits those that are zero or empty. Every etcd release does
    /// the same, so that hashes agree. Allocates exactly the needed memory.
    pub fn encode(&self) -> Bytes {
        let length = bytes_length(self.key)
            + number_length(self.create_revision)
            + number_length(self.mod_revision)
            + number_length(self.version)
            + bytes_length(self.value)
            + number_length(self.lease);
        let mut to = Vec::with_capacity(length);
        push_bytes(&mut to, KEY, self.key);
        push_number(&mut to, CREATE_REVISION, self.create_revision);
        push_number(&mut to, MOD_REVISION, self.mod_revision);
        push_number(&mut to, VERSION, self.version);
        push_bytes(&mut to, VALUE, self.value);
        push_number(&mut to, LEASE, self.lease);
        Bytes::from(to)
    }

    /// Parses an encoded `mvccpb.KeyValue`. Ignores unknown fields, which later releases may add. Returns `None` if the
    /// encoding is incomplete or malformed.
    pub fn parse(mut from: &'a [u8]) -> Option<Self> {
        let mut pair = Self::default();
        while !from.is_empty() {
            let tag = take_varint(&mut from)?;
            match (tag >> 3, tag & 7) {
                (1, 2) => pair.key = take_bytes(&mut from)?,
                (5, 2) => pair.value = take_bytes(&mut from)?,
                (2, 0) => pair.create_revision = take_varint(&mut from)? as i64,
                (3, 0) => pair.mod_revision = take_varint(&mut from)? as i64,
                (4, 0) => pair.version = take_varint(&mut from)? as i64,
                (6, 0) => pair.lease = take_varint(&mut from)? as i64,
                (_, 0) => drop(take_varint(&mut from)?),
                (_, 1) => from = from.get(8..)?,
                (_, 2) => drop(take_bytes(&mut from)?),
                (_, 5) => from = from.get(4..)?,
                _ => return None,
            }
        }
        Some(pair)
    }
}

/// Parses a row that the index refers to, which must be valid.
pub(crate) fn parse_row(row: &[u8]) -> Result<KeyValueRef<'_>, Error> {
    KeyValueRef::parse(row).ok_or_else(|| Error::Corrupt("a key's row cannot be read".to_owned()))
}

/// Returns the position of the key's bytes in the result of [`KeyValueRef::encode`].
pub fn key_range(key: &[u8]) -> std::ops::Range<usize> {
    let end = bytes_length(key);
    end - key.len()..end
}

/// Returns the encoded length of a field of bytes. 0 if it is empty.
pub fn bytes_length(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { 1 + varint_len(bytes.len() as u64) + bytes.len() }
}

pub(super) fn number_length(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + varint_len(number as u64) }
}

fn push_bytes(to: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        to.push(tag);
        put_varint(to, bytes.len() as u64);
        to.extend_from_slice(bytes);
    }
}

fn push_number(to: &mut Vec<u8>, tag: u8, number: i64) {
    if number != 0 {
        to.push(tag);
        put_varint(to, number as u64);
    }
}

fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(from)?).ok()?;
    let (bytes, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use quorate_proto::mvccpb::KeyValue;

    proptest::proptest! {
        #[test]
        fn key_value_encoding_matches_prost(
            key: Vec<u8>, create_revision: i64, mod_revision: i64, version: i64, value: Vec<u8>, lease: i64,
        ) {
            let pair = KeyValueRef { key: &key, create_revision, mod_revision, version, value: &value, lease };
            let encoded = pair.encode();
            let expected = KeyValue {
                key: key.clone().into(), create_revision, mod_revision, version, value: value.clone().into(), lease,
            };
            proptest::prop_assert_eq!(&encoded[..], &expected.encode_to_vec()[..]);
            proptest::prop_assert_eq!(KeyValueRef::parse(&encoded), Some(pair));
            proptest::prop_assert_eq!(&encoded[key_range(&key)], &key[..]);
        }

        #[test]
        fn parsing_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
            let _ = KeyValueRef::parse(&bytes);
            let _ = RowKey::parse(&bytes);
        }
    }

    #[test]
    fn row_keys_sort_by_revision_and_round_trip() {
        let rows = [
            RowKey::put(Revision::new(2, 0)),
            RowKey::tombstone(Revision::new(2, 1)),
            RowKey::put(Revision::new(300, 0)),
        ];
        assert!(rows.is_sorted());
        for row in rows {
            assert_eq!(RowKey::parse(row.as_bytes()), Some(row));
        }
        assert_eq!(RowKey::bound(2).as_slice().cmp(rows[0].as_bytes()), std::cmp::Ordering::Less);
        assert_eq!(rows[1].as_bytes(), b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\x01t");
    }
}
