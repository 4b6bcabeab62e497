//! Stores the checksum of rows that compaction removes, because HashKV still needs it.

use bytes::Bytes;

use super::row::RowKey;
use crate::{
    backend::{Family, View},
    error::Error,
    state::meta,
};

/// Checksum of the rows written between the previous and the current compact revision, as far as the compactor has
/// scanned them.
///
/// HashKV at the compact revision must return the same hash as before the compaction, so it uses this checksum in place
/// of the deleted rows. The checksum is stored atomically with each deletion. It therefore covers all deleted rows,
/// even after a crash or for a concurrent reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpanChecksum {
    /// The revision of the compaction that removes the rows.
    target: i64,
    /// The previous compact revision. The checksum starts after it.
    previous: i64,
    /// CRC-32C of all keys and values in the order of the rows.
    pub crc: u32,
    pub bytes: u64,
    /// The row key at which scanning resumes. Rows with smaller keys are no longer added to the checksum.
    pub next: Vec<u8>,
}

impl SpanChecksum {
    pub fn new(target: i64, previous: i64) -> Self {
        Self { target, previous, crc: 0, bytes: 0, next: RowKey::bound(previous + 1).to_vec() }
    }

    /// Reads the checksum for this compaction. Returns `None` if the compactor hasn't started it.
    pub fn find(view: &(impl View + ?Sized), target: i64, previous: i64) -> Result<Option<Self>, Error> {
        let Some(row) = view.get(Family::Meta, meta::SPAN.as_bytes())? else { return Ok(None) };
        let span = Self::decode(&row).ok_or_else(|| meta::corrupt(meta::SPAN))?;
        Ok(Some(span).filter(|span| (span.target, span.previous) == (target, previous)))
    }

    /// Adds the next row. Ignores a row that comes before the span or that was already added.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if key < &self.next[..] {
            return;
        }
        self.crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, key), value);
        self.bytes += (key.len() + value.len()) as u64;
        self.next.clear();
        self.next.extend_from_slice(key);
        self.next.push(0);
    }

    pub fn encode(&self) -> Bytes {
        let Self { target, previous, crc, bytes, next } = self;
        let words = [*target as u64, *previous as u64, u64::from(*crc), *bytes].map(u64::to_be_bytes);
        [words.as_flattened(), &next[..]].concat().into()
    }

    fn decode(row: &[u8]) -> Option<Self> {
        let (words, next) = row.split_at_checked(32)?;
        let ([target, previous, crc, bytes], []) = words.as_chunks() else { return None };
        Some(Self {
            target: i64::from_be_bytes(*target),
            previous: i64::from_be_bytes(*previous),
            crc: u32::try_from(u64::from_be_bytes(*crc)).ok()?,
            bytes: u64::from_be_bytes(*bytes),
            next: next.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_round_trips_and_skips_rows_already_added() {
        let mut span = SpanChecksum::new(9, -1);
        span.add(&[0, 0, 0, 0, 0, 0, 0, 2, 1], b"a");
        let mut decoded = SpanChecksum::decode(&span.encode()).unwrap();
        assert_eq!(decoded, span);
        decoded.add(&[0, 0, 0, 0, 0, 0, 0, 2, 1], b"a");
        assert_eq!(decoded, span);
        decoded.add(&[0, 0, 0, 0, 0, 0, 0, 3, 1], b"b");
        assert_eq!(decoded.crc, crc32c::crc32c(&[0, 0, 0, 0, 0, 0, 0, 2, 1, b'a', 0, 0, 0, 0, 0, 0, 0, 3, 1, b'b']));
        assert_eq!(SpanChecksum::decode(&span.encode()[..31]), None);
    }
}
