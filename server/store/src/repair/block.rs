//! Finds single flipped bits in SST blocks, using each block's checksum.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use twox_hash::XxHash3_64;

use super::{BitFlip, flip};
use crate::error::Error;

/// Returns the flipped bit in the SST block that `error` names, in the database directory `rows`. `None` if `error`
/// names no block, or if more than one bit has changed.
pub(super) fn find(rows: &Path, error: &Error) -> Result<Option<BitFlip>, Error> {
    let message: &str = match error {
        Error::Database(error) => error.as_ref(),
        Error::Corrupt(message) => message,
        _ => return Ok(None),
    };
    let Some(ChecksumMismatch { sst_file, offset, bytes, stored }) = ChecksumMismatch::parse(message) else {
        return Ok(None);
    };
    let Some(path) = sst_file.file_name().map(|name| rows.join(name)) else { return Ok(None) };
    let mut block = vec![0; bytes + TRAILER_BYTES];
    File::open(&path).and_then(|file| file.read_exact_at(&mut block, offset)).map_err(Error::file(&path))?;
    Ok(correct(&mut block, stored).map(|bit| BitFlip::at(path, offset, bit)))
}

/// The details in RocksDB's error message about a block with a wrong checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ChecksumMismatch {
    sst_file: PathBuf,
    offset: u64,
    bytes: usize,
    stored: u32,
}

/// RocksDB's number for XXH3, the default checksum type of its SST files.
const XXH3: &str = "4";
/// Size of a block trailer: the compression type, and the checksum of data and type.
pub(super) const TRAILER_BYTES: usize = 5;

impl ChecksumMismatch {
    fn parse(message: &str) -> Option<Self> {
        let (_, rest) = message.split_once("block checksum mismatch: stored")?;
        let (stored, rest) = rest.split_once(" = ")?.1.split_once(", ")?;
        let (kind, rest) = rest.split_once(", type = ")?.1.split_once("  in ")?;
        let (sst_file, rest) = rest.rsplit_once(" offset ")?;
        let (offset, rest) = rest.split_once(" size ")?;
        let bytes = rest.split_once(',').map_or(rest, |(bytes, _)| bytes);
        (kind == XXH3).then_some(())?;
        Some(Self {
            sst_file: sst_file.into(),
            offset: offset.parse().ok()?,
            bytes: bytes.trim().parse().ok()?,
            stored: stored.parse().ok()?,
        })
    }
}

/// Returns the value that RocksDB XORs into an XXH3 checksum for the last byte of a block or footer.
pub(super) fn last_byte_modifier(byte: u8) -> u32 {
    u32::from(byte).wrapping_mul(0x6b90_83d9)
}

/// Returns the checksum at the end of `block`.
pub(super) fn trailer_checksum(block: &[u8]) -> u32 {
    block.last_chunk().copied().map_or(0, u32::from_le_bytes)
}

/// Returns whether an SST block matches the checksum `stored`. RocksDB adds a value that depends on the file and the
/// offset to each checksum on disk. The caller must have subtracted it.
pub(super) fn is_valid(block: &[u8], stored: u32) -> bool {
    let [data @ .., last, _, _, _, _] = block else { return false };
    XxHash3_64::oneshot(data) as u32 ^ last_byte_modifier(*last) == stored
}

/// Repairs an SST block by flipping the single bit that makes its checksum match. Returns the bit's position, or `None`
/// if there is no such bit.
///
/// `stored` is the checksum at the end of the block. RocksDB adds a value that depends on the file and the offset to
/// it, which the caller must have subtracted.
pub(super) fn correct(block: &mut [u8], stored: u32) -> Option<usize> {
    let (content, written) = block.split_last_chunk_mut()?;
    let (last, data) = content.split_last_mut()?;
    let (written, hash) = (u32::from_le_bytes(*written), XxHash3_64::oneshot(data) as u32);
    let in_last = (0..8).find(|bit| hash ^ last_byte_modifier(*last ^ (1 << bit)) == stored);
    let in_checksum = (0..32).find(|bit| {
        let corrected = written ^ (1_u32 << bit);
        corrected.wrapping_sub(written).wrapping_add(stored) == hash ^ last_byte_modifier(*last)
    });
    let bit = match (in_last, in_checksum) {
        (Some(bit), _) => 8 * data.len() + bit,
        (None, Some(bit)) => 8 * (data.len() + 1) + bit,
        (None, None) => flip::find(data, |hash| hash as u32 ^ last_byte_modifier(*last) == stored)?,
    };
    block[bit / 8] ^= 1 << (bit % 8);
    Some(bit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_block_location_from_rocksdb_error() {
        let message = "Corruption: block checksum mismatch: stored(context removed) = 7, computed = 8, type = 4  in /data directory/000035.sst \
                    offset 4096 size 812, block_type = Data";
        let expected =
            ChecksumMismatch { sst_file: "/data directory/000035.sst".into(), offset: 4096, bytes: 812, stored: 7 };
        assert_eq!(ChecksumMismatch::parse(message), Some(expected));
        assert_eq!(ChecksumMismatch::parse(&message.replace("type = 4", "type = 1")), None);
        assert_eq!(ChecksumMismatch::parse("IO error: No such file or directory"), None);
    }

    #[test]
    fn corrects_one_flipped_bit_but_not_two() {
        const MODIFIER: u32 = 0x1234_5678;
        let mut block: Vec<u8> = (0..4097_u32).map(|at| (at * 7 % 251) as u8).collect();
        let checksum = XxHash3_64::oneshot(&block[..4096]) as u32 ^ last_byte_modifier(block[4096]);
        block.extend(checksum.wrapping_add(MODIFIER).to_le_bytes());
        let stored = |block: &[u8]| trailer_checksum(block).wrapping_sub(MODIFIER);
        for bit in [0, 12_345, 4096 * 8 + 3, 4097 * 8, 4100 * 8 + 7] {
            let mut flipped = block.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let stored = stored(&flipped);
            assert_eq!(correct(&mut flipped, stored), Some(bit));
            assert_eq!(flipped, block);
        }
        let mut flipped = block.clone();
        flipped[3] ^= 5;
        assert_eq!(correct(&mut flipped, checksum), None);
    }
}
