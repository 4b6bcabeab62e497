//! Bit-packed index rows, 20 bytes each.

use std::ops::Range;

use super::growth;
use super::row::{Row, Version};
use crate::kv::revision::Revision;

const SUB_BITS: u32 = 16;
const MAIN_BITS: u32 = 48;
const VERSION_BITS: u32 = 24;
const AGE_BITS: u32 = 40;

/// A list of rows. If all rows fit into the bit fields, each takes 20 bytes (`Narrow`). Otherwise, all of them are
/// stored in full (`Wide`).
///
/// A put doesn't fit if a transaction has more than 65,536 changes, or if a key has over 16 million versions. The list
/// can become narrow again when its node is split.
#[derive(Debug)]
pub enum PackedRows {
    Narrow(Vec<PackedRow>),
    Wide(Vec<Row>),
}

/// The alignment of `u64` would pad this to 24 bytes.
#[derive(Debug, Clone, Copy)]
#[repr(C, packed(4))]
pub struct PackedRow {
    /// `main:48 sub:16`
    revision_bits: u64,
    /// `main-created:40 version:24`. Version 0 means a tombstone, which has its sub revision in these 40 bits.
    version_bits: u64,
    value_bytes: u32,
}

impl Default for PackedRows {
    fn default() -> Self {
        PackedRows::Narrow(Vec::new())
    }
}

impl PackedRows {
    pub fn len(&self) -> usize {
        match self {
            PackedRows::Narrow(rows) => rows.len(),
            PackedRows::Wide(rows) => rows.len(),
        }
    }

    pub fn heap_bytes(&self) -> usize {
        match self {
            PackedRows::Narrow(rows) => rows.capacity() * size_of::<PackedRow>(),
            PackedRows::Wide(rows) => rows.capacity() * size_of::<Row>(),
        }
    }

    pub fn get(&self, i: usize) -> Row {
        match self {
            PackedRows::Narrow(rows) => unpack(rows[i]),
            PackedRows::Wide(rows) => rows[i],
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Row> {
        (0..self.len()).map(|i| self.get(i))
    }

    pub fn set(&mut self, i: usize, row: Row) {
        match (&mut *self, pack(row)) {
            (PackedRows::Narrow(rows), Some(packed)) => rows[i] = packed,
            (PackedRows::Wide(rows), _) => rows[i] = row,
            (PackedRows::Narrow(_), None) => {
                self.widen();
                self.set(i, row);
            }
        }
    }

    pub fn insert(&mut self, i: usize, row: Row) {
        match (&mut *self, pack(row)) {
            (PackedRows::Narrow(rows), Some(packed)) => {
                growth::reserve(rows, 1);
                rows.insert(i, packed);
            }
            (PackedRows::Wide(rows), _) => {
                growth::reserve(rows, 1);
                rows.insert(i, row);
            }
            (PackedRows::Narrow(_), None) => {
                self.widen();
                self.insert(i, row);
            }
        }
    }

    pub fn push(&mut self, row: Row) {
        self.insert(self.len(), row);
    }

    pub fn remove(&mut self, range: Range<usize>) {
        match self {
            PackedRows::Narrow(rows) => {
                rows.drain(range);
                shrink(rows);
            }
            PackedRows::Wide(rows) => {
                rows.drain(range);
                shrink(rows);
            }
        }
    }

    /// Returns a copy of the rows in `range` without unused memory. It is narrow if all rows fit.
    pub fn slice(&self, range: Range<usize>) -> Self {
        if let PackedRows::Narrow(rows) = self {
            return PackedRows::Narrow(rows[range].to_vec());
        }
        let rows = range.map(|i| self.get(i));
        match rows.clone().map(pack).collect() {
            Some(narrow) => PackedRows::Narrow(exact(narrow)),
            None => PackedRows::Wide(exact(rows.collect())),
        }
    }

    pub fn append(&mut self, next: &Self) {
        for row in next.iter() {
            self.push(row);
        }
    }

    /// Returns the number of rows at or before the main revision `at`. The list must be in the order of revisions.
    pub fn up_to(&self, at: i64) -> usize {
        match self {
            PackedRows::Narrow(rows) => rows.partition_point(|row| (row.revision_bits >> SUB_BITS) as i64 <= at),
            PackedRows::Wide(rows) => rows.partition_point(|row| row.at().main <= at),
        }
    }

    fn widen(&mut self) {
        *self = PackedRows::Wide(self.iter().collect());
    }
}

fn exact<T>(mut items: Vec<T>) -> Vec<T> {
    items.shrink_to_fit();
    items
}

/// Shrinks the vector if it uses less than about half of its capacity.
fn shrink<T>(items: &mut Vec<T>) {
    if items.capacity() > 2 * items.len() + 4 {
        items.shrink_to_fit();
    }
}

fn pack(row: Row) -> Option<PackedRow> {
    let Revision { main, sub } = row.at();
    let (sub_bits, version_bits) = match row {
        Row::Tombstone(_) => (0, fit(sub, AGE_BITS)? << VERSION_BITS),
        Row::Put(Version { version: 0, .. }) => return None,
        Row::Put(Version { created, version, .. }) => {
            let age_bits = fit(main.checked_sub(created)?, AGE_BITS)?;
            (fit(sub, SUB_BITS)?, age_bits << VERSION_BITS | fit(version, VERSION_BITS)?)
        }
    };
    let revision_bits = fit(main, MAIN_BITS)? << SUB_BITS | sub_bits;
    Some(PackedRow { revision_bits, version_bits, value_bytes: row.value_bytes().try_into().ok()? })
}

fn unpack(PackedRow { revision_bits, version_bits, value_bytes }: PackedRow) -> Row {
    let modified =
        Revision { main: (revision_bits >> SUB_BITS) as i64, sub: (revision_bits & ((1 << SUB_BITS) - 1)) as i64 };
    match (version_bits & ((1 << VERSION_BITS) - 1)) as i64 {
        0 => Row::Tombstone(Revision::new(modified.main, (version_bits >> VERSION_BITS) as i64)),
        version => {
            let created = modified.main - (version_bits >> VERSION_BITS) as i64;
            Row::Put(Version { modified, created, version, value_bytes: value_bytes as usize })
        }
    }
}

fn fit(value: i64, bits: u32) -> Option<u64> {
    u64::try_from(value).ok().filter(|value| value >> bits == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(main: i64, sub: i64, created: i64, version: i64) -> Row {
        Row::Put(Version { modified: Revision { main, sub }, created, version, value_bytes: u32::MAX as usize })
    }

    #[test]
    fn pack_round_trips_or_rejects_oversized_fields() {
        let fits = [
            put(1, 0, 1, 1),
            put((1 << 48) - 1, 65_535, (1 << 48) - (1 << 40), (1 << 24) - 1),
            Row::Tombstone(Revision { main: 7, sub: (1 << 40) - 1 }),
        ];
        for row in fits {
            assert_eq!(unpack(pack(row).unwrap()), row);
        }
        let oversized = [
            put(1 << 48, 0, 1 << 48, 1),
            put(1 << 41, 0, 1, 1),
            put(5, 65_536, 5, 1),
            put(5, 0, 5, 1 << 24),
            put(5, 0, 6, 1),
            put(5, 0, 5, 0),
            Row::Tombstone(Revision { main: 7, sub: 1 << 40 }),
        ];
        assert!(oversized.into_iter().all(|row| pack(row).is_none()));
    }

    #[test]
    fn rows_are_stored_unpacked_only_if_one_overflows_bit_fields() {
        let mut rows = PackedRows::default();
        let given = [put(3, 0, 3, 1), put(9, 70_000, 3, 2), Row::Tombstone(Revision { main: 10, sub: 0 })];
        given.into_iter().for_each(|row| rows.push(row));
        assert!(matches!(rows, PackedRows::Wide(_)));
        assert_eq!(rows.iter().collect::<Vec<_>>(), given);
        assert_eq!([2, 3, 9, 11].map(|at| rows.up_to(at)), [0, 1, 2, 3]);
        assert!(matches!(rows.slice(2..3), PackedRows::Narrow(_)));
        rows.set(1, put(9, 1, 3, 2));
        assert_eq!(rows.slice(0..3).get(1), put(9, 1, 3, 2));
    }
}
