//! Codec for etcd's write-ahead log (WAL): frames, records and file names. It doesn't open files.
//!
//! A segment is a sequence of frames. A frame is an 8-byte little-endian length field and a record, padded to 8 bytes
//! so that a length field never crosses a sector boundary. A record is `walpb.Record { type, crc, data }`. Its `crc` is
//! the CRC-32C over the data of every record since the chain began, which reveals lost and swapped records. Each
//! segment begins with a CRC record, which holds the chain so far, and a metadata record. The rules come from etcd 3.7,
//! `server/storage/wal`.
//!
//! [`Encoder`] appends frames to a buffer. [`Decoder`] reads one segment. It distinguishes a torn write, which a crash
//! leaves at the end and which can be truncated, from corruption, with which a member must not start.

mod decoder;
mod encoder;
mod frame;
mod record;
mod segment_name;

pub use decoder::{Decoder, Error};
pub use encoder::Encoder;
pub use frame::FRAME_OVERHEAD_BYTES_MAX;
pub use record::{ConfState, Entry, EntryType, Record, Snapshot, State};
pub use segment_name::SegmentName;
