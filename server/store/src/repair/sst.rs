//! Finds single flipped bits in the metadata of an SST file: the footer, the metaindex, and the blocks that the
//! metaindex lists.
//!
//! RocksDB decodes the properties block before it verifies its checksum, so its error may name neither the block nor
//! the file.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

use quorate_format::protobuf::take_varint;

use super::{BitFlip, block, footer};
use crate::error::Error;

/// Returns a flipped bit in one of the SST files in `rows`.
pub(super) fn find(rows: &Path) -> Result<Option<BitFlip>, Error> {
    for file in fs::read_dir(rows).map_err(Error::file(rows))? {
        let path = file.map_err(Error::file(rows))?.path();
        let is_sst = path.extension().is_some_and(|extension| extension == "sst");
        if is_sst && let Some((offset, bit)) = find_in(&path).map_err(Error::file(&path))? {
            return Ok(Some(BitFlip::at(path, offset, bit)));
        }
    }
    Ok(None)
}

/// Returns the offset of the corrupt block or footer, and the flipped bit in it. Follows only block handles whose
/// checksums are valid.
fn find_in(path: &Path) -> io::Result<Option<(u64, usize)>> {
    let file = File::open(path)?;
    let Some(end) = file.metadata()?.len().checked_sub(footer::BYTES as u64) else { return Ok(None) };
    let mut footer = [0; footer::BYTES];
    file.read_exact_at(&mut footer, end)?;
    if !footer::is_valid(&footer, end) {
        return Ok(footer::wrong_bit(&footer, end).map(|bit| (end, bit)));
    }
    let metaindex_bytes = footer::metaindex_bytes(&footer);
    let Some(metaindex) = end.checked_sub(metaindex_bytes + block::TRAILER_BYTES as u64) else { return Ok(None) };
    let mut pending = vec![(metaindex, metaindex_bytes)];
    while let Some((offset, bytes)) = pending.pop() {
        if offset.saturating_add(bytes) > end {
            return Ok(None);
        }
        let mut content = vec![0; bytes as usize + block::TRAILER_BYTES];
        file.read_exact_at(&mut content, offset)?;
        let stored = block::trailer_checksum(&content).wrapping_sub(footer::checksum_modifier(&footer, offset));
        if !block::is_valid(&content, stored) {
            return Ok(block::correct(&mut content, stored).map(|bit| (offset, bit)));
        }
        if offset == metaindex {
            pending = block_handles(&content[..bytes as usize]).unwrap_or_default();
            pending.retain(|(offset, _)| *offset < metaindex);
        }
    }
    Ok(None)
}

/// Returns the offset and size of each block in a metaindex. Its entries are followed by the 32-bit restart points and
/// their count.
fn block_handles(metaindex: &[u8]) -> Option<Vec<(u64, u64)>> {
    let (rest, restart_count) = metaindex.split_last_chunk()?;
    let mut entries = rest.get(..rest.len().checked_sub(4 * u32::from_le_bytes(*restart_count) as usize)?)?;
    let mut blocks = Vec::new();
    while !entries.is_empty() {
        let _shared_name_bytes = take_varint(&mut entries)?;
        let (name_bytes, value_bytes) = (take_varint(&mut entries)?, take_varint(&mut entries)?);
        let (mut value, rest) = entries.get(name_bytes as usize..)?.split_at_checked(value_bytes as usize)?;
        blocks.push((take_varint(&mut value)?, take_varint(&mut value)?));
        entries = rest;
    }
    Some(blocks)
}
