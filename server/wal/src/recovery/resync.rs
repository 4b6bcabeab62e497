//! Finds the place behind damage at which a segment can be read again.
//!
//! Each record carries the rolling CRC so far. So the header of one record is enough to verify the next, even if its
//! own data is damaged.

use std::ops::Range;

use quorate_format::protobuf::take_varint;

use crate::disk::File;

/// The size of a length field. Frames start at multiples of it.
const ALIGNMENT: usize = 8;
/// Covers a length field, and the record's type, CRC and data length.
const HEADER_BYTES_MAX: usize = 32;
const CHUNK_BYTES: usize = 128 << 10;
/// The unit in which a disk fails to read.
const BLOCK_BYTES: usize = 4096;

/// A frame whose length field agrees with its record's header.
#[derive(Debug)]
pub(super) struct Frame {
    pub start: u64,
    pub end: u64,
    data: Range<u64>,
    /// The rolling CRC after this frame.
    pub crc: u32,
}

impl Frame {
    /// Computes [`Frame::crc`] from the data, and from the rolling CRC `before` this frame.
    pub(super) fn compute_crc(&self, file: &dyn File, before: u32) -> u32 {
        self.data.clone().step_by(CHUNK_BYTES).fold(before, |crc, at| {
            let mut chunk = vec![0; (self.data.end - at).min(CHUNK_BYTES as u64) as usize];
            read_or_zero(file, &mut chunk, at);
            crc32c::crc32c_append(crc, &chunk)
        })
    }
}

/// Returns the first frame that starts at or after `from`, which must be aligned.
pub(super) fn next_frame(file: &dyn File, from: u64, size: u64) -> Option<Frame> {
    let mut chunk = vec![0; size.saturating_sub(from).min((CHUNK_BYTES + HEADER_BYTES_MAX) as u64) as usize];
    let zeros = chunk.clone();
    (from..size).step_by(CHUNK_BYTES).find_map(|at| {
        read_or_zero(file, &mut chunk, at);
        // Most chunks are unused space. Comparing slices is much faster than testing each offset.
        let searched = if chunk == zeros { 0 } else { chunk.len().min(CHUNK_BYTES) };
        (0..searched)
            .step_by(ALIGNMENT)
            .filter_map(|offset| parse_header(&chunk[offset..], at + offset as u64))
            .find(|frame| frame.end <= size)
    })
}

/// Fills `buffer`, with zeros for unreadable blocks and beyond the end of the file.
pub(super) fn read_or_zero(file: &dyn File, buffer: &mut [u8], at: u64) {
    match file.fill_at(buffer, at) {
        Ok(filled) => buffer[filled..].fill(0),
        Err(_) => {
            let first_block = BLOCK_BYTES - (at % BLOCK_BYTES as u64) as usize;
            if buffer.len() <= first_block {
                return buffer.fill(0);
            }
            let (first, rest) = buffer.split_at_mut(first_block);
            read_or_zero(file, first, at);
            for (block, at) in rest.chunks_mut(BLOCK_BYTES).zip((at + first_block as u64..).step_by(BLOCK_BYTES)) {
                read_or_zero(file, block, at);
            }
        }
    }
}

fn parse_header(bytes: &[u8], start: u64) -> Option<Frame> {
    // The tags of the type and the CRC, around one of the five types.
    let (field, record @ [8, 1..=5, 16, ..]) = bytes.split_first_chunk::<ALIGNMENT>()? else { return None };
    let record_bytes = u64::from_le_bytes(*field) & (u64::MAX >> 8);
    let mut rest = &record[3..];
    let crc = u32::try_from(take_varint(&mut rest)?).ok()?;
    let mut data_bytes = 0;
    if ((record.len() - rest.len()) as u64) < record_bytes {
        rest = rest.strip_prefix(&[26])?;
        data_bytes = take_varint(&mut rest)?;
    }
    let is_consistent = data_bytes.checked_add((record.len() - rest.len()) as u64) == Some(record_bytes);
    let record_end = start + ALIGNMENT as u64 + record_bytes;
    let end = record_end.next_multiple_of(ALIGNMENT as u64);
    is_consistent.then(|| Frame { start, end, data: record_end - data_bytes..record_end, crc })
}
