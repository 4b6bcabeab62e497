//! Finds single flipped bits in RocksDB's `CURRENT` and `MANIFEST` files. `CURRENT` names the newest `MANIFEST-*`,
//! which lists the SST files.
//!
//! A manifest consists of records in blocks of 32 KiB. A record's checksum covers its type and its payload.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::BitFlip;
use crate::error::Error;

const BLOCK_BYTES: usize = 32 << 10;
/// Size of a record's checksum (4 bytes), the length of its payload (2) and its type (1).
const HEADER_BYTES: usize = 7;
/// Offset of the type, where the content covered by the checksum begins.
const TYPE_OFFSET: usize = 6;
/// The polynomial of CRC-32C, with reversed bits.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Returns a flipped bit in `CURRENT` or the `MANIFEST` of the database in `rows`. Returns an error if they can't be
/// read.
pub(super) fn find(rows: &Path) -> Result<Option<BitFlip>, Error> {
    let read = |path: &Path| fs::read(path).map_err(Error::file(path));
    let current = rows.join("CURRENT");
    let content = read(&current)?;
    let (bit, path) = match manifest_path(&content, rows) {
        Some(manifest) => (wrong_bit(&read(&manifest)?), manifest),
        None => (wrong_bit_of_name(&content, rows), current),
    };
    Ok(bit.map(|bit| BitFlip::at(path, 0, bit)))
}

/// Returns the manifest that the content of `CURRENT` names, if it exists.
fn manifest_path(current: &[u8], rows: &Path) -> Option<PathBuf> {
    let name = std::str::from_utf8(current).ok()?.strip_suffix('\n')?;
    let number = name.strip_prefix("MANIFEST-")?;
    let is_name = !number.is_empty() && number.bytes().all(|digit| digit.is_ascii_digit());
    is_name.then(|| rows.join(name)).filter(|manifest| manifest.exists())
}

/// Returns the only bit of `CURRENT` whose flip makes it name an existing manifest.
fn wrong_bit_of_name(current: &[u8], rows: &Path) -> Option<usize> {
    let mut candidates = (0..8 * current.len()).filter(|bit| manifest_path(&flipped(current, *bit), rows).is_some());
    let bit = candidates.next()?;
    candidates.next().is_none().then_some(bit)
}

fn flipped(bytes: &[u8], bit: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes
}

/// Returns the flipped bit in the first corrupt record of a manifest. `None` if all records are valid, or if no single
/// bit repairs it.
fn wrong_bit(manifest: &[u8]) -> Option<usize> {
    let mut at = 0;
    while at + HEADER_BYTES <= manifest.len() {
        let block_end = (at / BLOCK_BYTES + 1) * BLOCK_BYTES;
        // The rest of a block is padding if no header fits.
        if block_end - at < HEADER_BYTES {
            at = block_end;
            continue;
        }
        let rest = &manifest[at..block_end.min(manifest.len())];
        match record(rest).filter(|record| is_valid(record)) {
            Some(record) => at += record.len(),
            None => return wrong_bit_of_record(rest).map(|bit| 8 * at + bit),
        }
    }
    None
}

/// Returns the record at the beginning of `rest`. `None` if it would reach beyond the end.
fn record(rest: &[u8]) -> Option<&[u8]> {
    let payload_bytes = u16::from_le_bytes([*rest.get(4)?, *rest.get(5)?]);
    rest.get(..HEADER_BYTES + usize::from(payload_bytes))
}

fn is_valid(record: &[u8]) -> bool {
    let Some(stored) = record.first_chunk() else { return false };
    unmasked(u32::from_le_bytes(*stored)) == crc32c::crc32c(&record[TYPE_OFFSET..])
}

/// Reverses the masking that RocksDB applies to stored CRCs.
fn unmasked(stored: u32) -> u32 {
    stored.wrapping_sub(0xa282_ead8).rotate_left(15)
}

fn wrong_bit_of_record(rest: &[u8]) -> Option<usize> {
    let in_checksum_or_length = (0..8 * TYPE_OFFSET).find(|bit| record(&flipped(rest, *bit)).is_some_and(is_valid));
    in_checksum_or_length.or_else(|| {
        let record = record(rest)?;
        let stored = unmasked(u32::from_le_bytes(*record.first_chunk()?));
        let difference = stored ^ crc32c::crc32c(&record[TYPE_OFFSET..]);
        Some(8 * TYPE_OFFSET + bit_with_effect(record.len() - TYPE_OFFSET, difference)?)
    })
}

/// Locates a flipped bit in a message of length `bytes`. `difference` is the XOR of the stored and the computed
/// CRC-32C. CRCs are linear, so this XOR depends only on the flipped bit's distance from the end.
fn bit_with_effect(bytes: usize, difference: u32) -> Option<usize> {
    let mut effect = POLYNOMIAL;
    (0..8 * bytes).rev().find(|_| {
        let is_found = effect == difference;
        effect = (effect >> 1) ^ (POLYNOMIAL * (effect & 1));
        is_found
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Store, repair::repair};

    /// Returns the manifest of a store that was opened and closed, and the path of its `CURRENT`.
    fn open_and_close(dir: &Path) -> (PathBuf, PathBuf) {
        drop(Store::open(dir, Options::default()).unwrap());
        let rows = dir.join("rows-1");
        let current = rows.join("CURRENT");
        (manifest_path(&fs::read(&current).unwrap(), &rows).unwrap(), current)
    }

    #[test]
    fn finds_flipped_bit_anywhere_in_manifest() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = fs::read(open_and_close(dir.path()).0).unwrap();
        assert_eq!(wrong_bit(&manifest), None);
        for bit in (0..8 * manifest.len()).step_by(13) {
            assert_eq!(wrong_bit(&flipped(&manifest, bit)), Some(bit), "of {} bytes", manifest.len());
        }
        let twice = flipped(&flipped(&manifest, 8 * HEADER_BYTES), 8 * HEADER_BYTES + 3);
        assert_eq!(wrong_bit(&twice), None);
    }

    #[test]
    fn store_opens_after_repair_of_manifest_or_current() {
        let dir = tempfile::tempdir().unwrap();
        for is_manifest in [true, false] {
            let (manifest, current) = open_and_close(dir.path());
            let path = if is_manifest { manifest } else { current };
            let original = fs::read(&path).unwrap();
            fs::write(&path, flipped(&original, 8 * 9 + 1)).unwrap();
            let error = Store::open(dir.path(), Options::default()).err().unwrap();
            assert!(error.is_data_loss(), "{error}");
            repair(dir.path(), &mut |_| {}).unwrap();
            assert_eq!(fs::read(&path).unwrap(), original);
            assert_eq!(find(&dir.path().join("rows-1")).unwrap(), None);
        }
        open_and_close(dir.path());
    }
}
