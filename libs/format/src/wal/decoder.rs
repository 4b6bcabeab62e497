use std::io::{self, Read};

use bytes::Bytes;

use super::frame::{LENGTH_FIELD_BYTES, Length, SECTOR_BYTES};
use super::record::{self, Kind, Record};
use crate::protobuf::{Value, take_field, take_varint};

/// Reads one segment's records in order, holding one at a time in memory.
///
/// It stops at the first invalid frame. [`Decoder::offset`] is then the end of the last valid record.
#[derive(Debug)]
pub struct Decoder<R> {
    reader: R,
    segment_bytes: u64,
    last_segment: bool,
    offset: u64,
    crc: u32,
    /// The rolling CRC that the next record must continue. `None` before the first CRC record if the previous segment
    /// isn't known.
    chain: Option<u32>,
    records: u64,
}

/// Error that ends the reading of a segment.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A torn write: a crash interrupted the last write. Truncate the segment at `offset` and continue, because nothing
    /// after it was acknowledged. Only the last segment can be torn.
    #[error("torn record at offset {offset}: {reason}")]
    Torn { offset: u64, reason: &'static str },
    /// Corruption: fully written data has changed. Records after it may have been acknowledged.
    #[error("corrupt record at offset {offset}: {reason}")]
    Damaged { offset: u64, reason: &'static str },
    #[error("reading at offset {offset}")]
    Read {
        offset: u64,
        #[source]
        source: io::Error,
    },
}

/// The protobuf fields of `walpb.Record`. `data` is a range of byte positions.
struct RawRecord {
    kind: Kind,
    crc: u32,
    data: Option<(usize, usize)>,
}

impl<R: Read> Decoder<R> {
    /// Reads a segment of `segment_bytes` from its first byte. Wrap a file in a `BufReader`.
    ///
    /// `chain` is the crc at the end of the previous segment ([`Decoder::crc`]), or `None` if that isn't known.
    /// `last_segment` says that no segment follows, so a torn write at the end is possible.
    pub fn new(reader: R, segment_bytes: u64, chain: Option<u32>, last_segment: bool) -> Self {
        Self { reader, segment_bytes, last_segment, offset: 0, crc: chain.unwrap_or(0), chain, records: 0 }
    }

    /// Continues in the middle of a segment. `reader` must be at `offset`, where a frame begins, and `crc` is the
    /// rolling CRC before that frame. Treats every unreadable record as corruption, never as a torn write.
    pub fn resume(reader: R, segment_bytes: u64, offset: u64, crc: u32) -> Self {
        // `records: 2` disables the check that the first two records are a CRC and a metadata record, which holds only
        // at the start of a segment.
        Self { reader, segment_bytes, last_segment: false, offset, crc, chain: Some(crc), records: 2 }
    }

    /// Returns the next record, or `None` at the end of the file or at the start of preallocated space.
    ///
    /// A torn write that lost its first sector looks like preallocated space, but its later sectors may be on disk. So
    /// before appending to the last segment, fill everything from [`Decoder::offset`] on with zeros.
    #[allow(clippy::should_implement_trait, reason = "an iterator of results would continue after an error")]
    pub fn next(&mut self) -> Result<Option<Record>, Error> {
        let Some(length) = self.length_field()? else { return Ok(None) };
        let remaining_bytes = self.segment_bytes.saturating_sub(self.offset + LENGTH_FIELD_BYTES as u64);
        let body_bytes = length.body_bytes().min(remaining_bytes);
        let mut body = vec![0; usize::try_from(body_bytes).map_err(|_| self.corrupt("record larger than memory"))?];
        let read_bytes = read_up_to(&mut self.reader, &mut body).map_err(|source| self.read_error(source))?;
        body.truncate(read_bytes);

        if (read_bytes as u64) < length.body_bytes() {
            return Err(self.torn_unless_intact(&body, "it reaches beyond the end of the file"));
        }
        let Some(raw) = RawRecord::parse(&body[..length.record_bytes as usize]) else {
            return Err(self.torn_or_corrupt(&body, "it is not a WAL record"));
        };
        let data = raw.data.map_or(0..0, |(start, end)| start..end);
        let crc = crc32c::crc32c_append(self.crc, &body[data.clone()]);
        if raw.kind != Kind::Crc && crc != raw.crc {
            return Err(self.torn_or_corrupt(&body, "its checksum is wrong"));
        }
        self.check_record_order(&raw)?;
        let data = Bytes::from(body).slice(data);
        let Some(record) = record::parse(raw.kind, raw.crc, &data) else {
            return Err(self.corrupt("its data doesn't match its record type"));
        };

        self.crc = raw.crc;
        self.chain = Some(raw.crc);
        self.records += 1;
        self.offset += LENGTH_FIELD_BYTES as u64 + length.body_bytes();
        Ok(Some(record))
    }

    /// Returns where the next frame begins: after the last whole record. Always a multiple of 8.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the CRC chain after the last record read. [`Encoder::new`](super::Encoder::new) and the next segment
    /// continue it.
    pub fn crc(&self) -> u32 {
        self.crc
    }

    /// Reads a length field. Returns `None` at the end of the segment's records.
    fn length_field(&mut self) -> Result<Option<Length>, Error> {
        let mut field = [0; LENGTH_FIELD_BYTES];
        let wanted = self.segment_bytes.saturating_sub(self.offset).min(LENGTH_FIELD_BYTES as u64) as usize;
        let got = read_up_to(&mut self.reader, &mut field[..wanted]).map_err(|source| self.read_error(source))?;
        if got == 0 {
            return Ok(None);
        }
        if got < LENGTH_FIELD_BYTES {
            return Err(self.torn_if_last_segment("the file ends inside a length field"));
        }
        if field != [0; LENGTH_FIELD_BYTES] {
            return Length::from_field(field)
                .map(Some)
                .ok_or_else(|| self.corrupt("its length field contradicts itself"));
        }
        // Sector writes are atomic. If a length field never reached the disk, the rest of its sector must be zero too.
        let mut sector = [0; SECTOR_BYTES as usize];
        let after = self.offset + LENGTH_FIELD_BYTES as u64;
        let rest_bytes = (after.next_multiple_of(SECTOR_BYTES) - after) as usize;
        let got = read_up_to(&mut self.reader, &mut sector[..rest_bytes]).map_err(|source| self.read_error(source))?;
        match sector[..got].iter().all(|byte| *byte == 0) {
            true => Ok(None),
            false => Err(self.corrupt("its length field is zero, but data follows in the same sector")),
        }
    }

    /// Checks the order of records: a segment begins with a CRC record and a metadata record, and has no other
    /// metadata.
    fn check_record_order(&self, raw: &RawRecord) -> Result<(), Error> {
        match (self.records, raw.kind) {
            (0, Kind::Crc) | (2.., Kind::Crc) => match self.chain {
                Some(chain) if chain != raw.crc => {
                    Err(self.corrupt("the checksum chain is broken: the record before it is missing"))
                }
                _ => Ok(()),
            },
            (0, _) => Err(self.corrupt("a segment must begin with a crc record")),
            (1, Kind::Metadata) => Ok(()),
            (1, _) => Err(self.corrupt("the second record of a segment must be its metadata")),
            (_, Kind::Metadata) => Err(self.corrupt("metadata in the middle of a segment")),
            _ => Ok(()),
        }
    }

    /// Classifies an invalid record as a torn write or as corruption. As in etcd, it can be torn only if one of its
    /// sectors is all zero: the WAL is preallocated with zeros, so such a sector may never have been written.
    fn torn_or_corrupt(&self, body: &[u8], reason: &'static str) -> Error {
        let mut rest = body;
        let mut at = self.offset + LENGTH_FIELD_BYTES as u64;
        while !rest.is_empty() {
            let (chunk, after) = rest.split_at(rest.len().min((SECTOR_BYTES - at % SECTOR_BYTES) as usize));
            if chunk.iter().all(|byte| *byte == 0) {
                return self.torn_unless_intact(body, reason);
            }
            at += chunk.len() as u64;
            rest = after;
        }
        self.corrupt(reason)
    }

    /// Returns the error for a record that looks like a torn write. If the record itself is complete and its checksum
    /// matches, only the frame's length field is wrong. That is reported as corruption, because truncating the WAL
    /// here, as etcd does, would lose acknowledged records.
    fn torn_unless_intact(&self, body: &[u8], reason: &'static str) -> Error {
        if self.is_record_intact(body) {
            return self.corrupt("its length field is wrong");
        }
        self.torn_if_last_segment(reason)
    }

    fn is_record_intact(&self, body: &[u8]) -> bool {
        let mut rest = body;
        let mut number = |field: u32| match take_field(&mut rest) {
            Some((found, Value::Uint(value))) if found == field => Some(value),
            _ => None,
        };
        let (Some(kind), Some(crc)) = (number(1).and_then(Kind::from_number), number(2)) else { return false };
        if kind == Kind::Crc {
            return true;
        }
        match take_field(&mut rest) {
            Some((3, Value::Bytes(data))) => u64::from(crc32c::crc32c_append(self.crc, data)) == crc,
            _ => false,
        }
    }

    fn torn_if_last_segment(&self, reason: &'static str) -> Error {
        match self.last_segment {
            true => Error::Torn { offset: self.offset, reason },
            false => self.corrupt(reason),
        }
    }

    fn corrupt(&self, reason: &'static str) -> Error {
        Error::Damaged { offset: self.offset, reason }
    }

    fn read_error(&self, source: io::Error) -> Error {
        Error::Read { offset: self.offset, source }
    }
}

impl<'a> Decoder<&'a [u8]> {
    /// Reads a segment that is in memory.
    pub fn over(segment: &'a [u8], chain: Option<u32>, last_segment: bool) -> Self {
        Self::new(segment, segment.len() as u64, chain, last_segment)
    }
}

impl RawRecord {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut kind = None;
        let mut crc = 0;
        let mut data = None;
        let mut rest = bytes;
        while !rest.is_empty() {
            let mut ahead = rest;
            if take_varint(&mut ahead)? >> 3 > 3 {
                return None;
            }
            match take_field(&mut rest)? {
                (1, Value::Uint(number)) => kind = Some(Kind::from_number(number)?),
                (2, Value::Uint(value)) => crc = u32::try_from(value).ok()?,
                (3, Value::Bytes(value)) => {
                    let end = bytes.len() - rest.len();
                    data = Some((end - value.len(), end));
                }
                _ => return None,
            }
        }
        Some(Self { kind: kind?, crc, data })
    }
}

/// Reads until `buffer` is full or the reader ends. Returns the number of bytes read.
fn read_up_to(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match reader.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}
