//! Inspects the bytes after the last valid record, to distinguish a torn write from corruption.

use std::io;

use quorate_format::protobuf::take_varint;
use quorate_format::wal::{Encoder, Record};

use crate::disk::File;

/// The bytes after the last valid record of the last segment. They are all zero after a clean shutdown.
#[derive(Debug)]
pub(crate) struct TrailingBytes {
    start: u64,
    /// Offset just past the last non-zero byte.
    pub(crate) end: u64,
    /// Offset of the first sync marker after `start`. This CRC record proves that the bytes before it were fsynced.
    pub(crate) sync_marker: Option<u64>,
}

/// WAL frames start at multiples of this many bytes.
const ALIGNMENT: usize = 8;
/// The longest frame of a CRC record: length field, type, tag and five bytes of CRC.
const MAX_MARKER_BYTES: usize = 16;
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

impl TrailingBytes {
    pub(crate) fn find(file: &dyn File, start: u64, size: u64) -> io::Result<Self> {
        let mut found = Self { start, end: start, sync_marker: None };
        let mut chunk = vec![0; size.saturating_sub(start).min(CHUNK_BYTES as u64) as usize];
        let zeros = vec![0; chunk.len()];
        let mut at = start;
        while at < size {
            let filled = file.fill_at(&mut chunk, at)?;
            let bytes = &chunk[..filled];
            // Most chunks are unused space. Comparing slices is much faster than testing each byte.
            if bytes != &zeros[..filled]
                && let Some(last) = bytes.iter().rposition(|byte| *byte != 0)
            {
                found.end = at + last as u64 + 1;
                if found.sync_marker.is_none() {
                    let offsets = (0..=last).step_by(ALIGNMENT).filter(|offset| at + *offset as u64 > start);
                    found.sync_marker = offsets
                        .into_iter()
                        .find(|offset| is_sync_marker(&bytes[*offset..]))
                        .map(|offset| at + offset as u64);
                }
            }
            if filled < chunk.len() || at + filled as u64 >= size {
                break;
            }
            // Overlap the chunks, so that a sync marker that spans a chunk boundary isn't missed.
            at += (filled - MAX_MARKER_BYTES) as u64;
        }
        Ok(found)
    }

    pub(crate) fn zero(&self, file: &dyn File) -> io::Result<()> {
        let zeros = vec![0; (self.end - self.start).min(CHUNK_BYTES as u64) as usize];
        let mut at = self.start;
        while at < self.end {
            let count = (self.end - at).min(CHUNK_BYTES as u64) as usize;
            file.write_all_at(&zeros[..count], at)?;
            at += count as u64;
        }
        Ok(())
    }
}

/// Returns whether `bytes` starts with a sync marker: a CRC record, which is written only after an fsync.
///
/// A client's value could contain the same bytes. If the write of that value is torn, recovery mistakes it for
/// corruption and the member refuses to start, which is safe.
fn is_sync_marker(bytes: &[u8]) -> bool {
    // Checks the fixed bytes first, because that is fast: a length field of 4 to 8, then type 4 and the tag of the CRC.
    let [4..=8, 0, 0, 0, 0, 0, 0, _, 8, 4, 16, crc @ ..] = bytes else { return false };
    let mut rest = crc;
    let Some(crc) = take_varint(&mut rest).and_then(|crc| u32::try_from(crc).ok()) else { return false };
    let mut frame = Vec::with_capacity(MAX_MARKER_BYTES);
    Encoder::new(crc).append(&Record::Crc(crc), &mut frame);
    bytes.starts_with(&frame)
}
