//! Finds single flipped bits in SST footers. The footer ends an SST file and locates its other blocks.
//!
//! A footer has its own checksum, to which RocksDB adds a context modifier that depends on the file and the offset.

use twox_hash::XxHash3_64;

use super::block::last_byte_modifier;

pub(super) const BYTES: usize = 53;
/// The checksum type (XXH3), followed by the magic number of a checksummed footer.
const PREFIX: [u8; 5] = [4, 0x3e, 0, 0x7a, 0];
/// Offset of the checksum. Its four bytes count as zeros when it is calculated.
const CHECKSUM_OFFSET: usize = 5;
/// Offset of RocksDB's `base_context_checksum`, a per-file number that is mixed into every checksum of the file.
const BASE_CONTEXT_OFFSET: usize = 9;
/// Offset of the metaindex's size.
const METAINDEX_SIZE_OFFSET: usize = 13;

/// Returns the size of the metaindex, which is the block before the footer.
pub(super) fn metaindex_bytes(footer: &[u8; BYTES]) -> u64 {
    read_u32(footer, METAINDEX_SIZE_OFFSET).into()
}

/// Returns the value that RocksDB adds to the checksum of the block or footer at `offset`. It depends on the file and
/// the offset, so that a misplaced block fails verification.
pub(super) fn checksum_modifier(footer: &[u8; BYTES], offset: u64) -> u32 {
    read_u32(footer, BASE_CONTEXT_OFFSET) ^ (offset as u32).wrapping_add((offset >> 32) as u32)
}

/// Returns the bit whose flip makes a footer valid. `None` if it is already valid, or if no single bit does.
pub(super) fn wrong_bit(footer: &[u8; BYTES], offset: u64) -> Option<usize> {
    if is_valid(footer, offset) {
        return None;
    }
    (0..8 * BYTES).find(|bit| is_valid(&flipped(footer, *bit), offset))
}

fn flipped(footer: &[u8; BYTES], bit: usize) -> [u8; BYTES] {
    let mut footer = *footer;
    footer[bit / 8] ^= 1 << (bit % 8);
    footer
}

pub(super) fn is_valid(footer: &[u8; BYTES], offset: u64) -> bool {
    let mut covered = *footer;
    covered[CHECKSUM_OFFSET..CHECKSUM_OFFSET + 4].fill(0);
    let [data @ .., last] = &covered;
    let checksum =
        (XxHash3_64::oneshot(data) as u32 ^ last_byte_modifier(*last)).wrapping_add(checksum_modifier(footer, offset));
    footer.starts_with(&PREFIX) && read_u32(footer, CHECKSUM_OFFSET) == checksum
}

fn read_u32(footer: &[u8; BYTES], at: usize) -> u32 {
    footer[at..].first_chunk().copied().map_or(0, u32::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        path::{Path, PathBuf},
    };

    use quorate_format::position::Position;

    use super::*;
    use crate::{Options, Store, apply, repair::repair};

    /// Writes a store, closes it, and returns the path of one of its SST files.
    fn create_sst_file(dir: &Path) -> PathBuf {
        let (store, mut writer) = Store::open(dir, Options::default()).unwrap();
        writer.apply(vec![apply::Entry { position: Position::new(1, 1), payload: apply::Payload::Blank }]).unwrap();
        store.flush().unwrap();
        let mut files = fs::read_dir(dir.join("rows-1")).unwrap().map(|file| file.unwrap().path());
        files.find(|path| path.extension().is_some_and(|extension| extension == "sst")).unwrap()
    }

    #[test]
    fn finds_flipped_bit_anywhere_in_footer() {
        let dir = tempfile::tempdir().unwrap();
        let sst_file = fs::read(create_sst_file(dir.path())).unwrap();
        let (offset, footer) = ((sst_file.len() - BYTES) as u64, *sst_file.last_chunk().unwrap());
        assert_eq!(wrong_bit(&footer, offset), None);
        for bit in 0..8 * BYTES {
            assert_eq!(wrong_bit(&flipped(&footer, bit), offset), Some(bit));
        }
        assert_eq!(wrong_bit(&flipped(&flipped(&footer, 100), 200), offset), None);
    }

    /// Flips bits in the checksum type, the checksum, the format version (older formats have no checksum) and the last
    /// byte.
    #[test]
    fn store_opens_after_repair_of_flipped_footer_bit() {
        let dir = tempfile::tempdir().unwrap();
        let sst_file = create_sst_file(dir.path());
        let original = fs::read(&sst_file).unwrap();
        for bit in [2, 8 * CHECKSUM_OFFSET, 8 * 41 + 1, 8 * BYTES - 1] {
            let mut corrupt = original.clone();
            corrupt[original.len() - BYTES + bit / 8] ^= 1 << (bit % 8);
            fs::write(&sst_file, corrupt).unwrap();
            let error = Store::open(dir.path(), Options::default()).err().unwrap();
            let message = quorate_format::error_chain(&error);
            assert!(error.is_data_loss() && message.contains(".sst") && !message.contains("MANIFEST"), "{message}");
            repair(dir.path(), &mut |_| {}).unwrap();
            assert!(fs::read(&sst_file).unwrap() == original, "bit {bit}");
        }
        drop(Store::open(dir.path(), Options::default()).unwrap());
    }
}
