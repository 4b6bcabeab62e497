//! Fuzz targets for the WAL under arbitrary corruption.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_format::crc32c_append;
use quorate_format::wal::{Decoder, Encoder, Record, SegmentName};
use quorate_machine::disk::{Disk, MemoryDisk};
use quorate_proto::walpb;
use quorate_wal::{Options, Recovered, Wal};

use crate::Verdict;

const WAL_DIR: &str = "/wal";
const SEGMENT_BYTES: usize = 64 << 10;
/// Types of WAL records.
const METADATA: i64 = 1;
const CRC: i64 = 4;

/// Fuzzes the segment decoder. Decoded records must round-trip.
pub fn segment(input: &[u8]) -> Verdict {
    let (records, _) = records(input);
    let mut encoder = Encoder::new(0);
    let mut written = Vec::new();
    for record in &records {
        encoder.append(record, &mut written);
    }
    let (decoded, end) = self::records(&written);
    assert_eq!((decoded, end), (records.clone(), None));
    if records.is_empty() { Verdict::Rejected } else { Verdict::Accepted }
}

/// Returns the records of a segment. Also returns the error if reading stopped before the end.
fn records(segment: &[u8]) -> (Vec<Record>, Option<String>) {
    let mut decoder = Decoder::over(segment, None, true);
    let mut records = Vec::new();
    loop {
        match decoder.next() {
            Ok(Some(record)) => records.push(record),
            Ok(None) => return (records, None),
            Err(error) => return (records, Some(error.to_string())),
        }
        assert!(decoder.offset() <= segment.len() as u64);
    }
}

/// Fuzzes WAL recovery with records that have valid checksums but arbitrary contents. Each record in the input is a
/// type byte, a length byte and the data.
///
/// If the WAL opens, its entries must be readable, and recovery must be idempotent.
pub fn log(input: &[u8]) -> Verdict {
    let segment = frames(input);
    if segment.len() > SEGMENT_BYTES {
        return Verdict::Rejected;
    }
    let disk = MemoryDisk::default();
    let path = Path::new(WAL_DIR).join(SegmentName::default().to_string());
    disk.create_dir(Path::new(WAL_DIR)).expect("a directory in memory");
    let file = disk.create(&path).expect("a file in memory");
    file.allocate(SEGMENT_BYTES as u64).expect("a file in memory");
    file.write_all_at(&segment, 0).expect("a file in memory");

    let recovered = open(&disk);
    if let Some(recovered) = &recovered {
        // The first recovery has truncated any torn write.
        assert_eq!(open(&disk), Some(Recovered { torn_bytes: 0, ..recovered.clone() }));
    }
    // Break the reference cycle between the disk and its files, which would leak.
    disk.remove_dir_all(Path::new(WAL_DIR)).expect("a directory in memory");
    if recovered.is_some() { Verdict::Accepted } else { Verdict::Rejected }
}

fn open(disk: &MemoryDisk) -> Option<Recovered> {
    let options = Options { segment_bytes: SEGMENT_BYTES as u64, disk: Arc::new(disk.clone()), ..Options::default() };
    match Wal::open_without_thread(Path::new(WAL_DIR), options) {
        Ok((log, recovered, _)) => {
            let entries = log.read(recovered.first_index()..recovered.last.index + 1, usize::MAX);
            assert_eq!(
                entries.expect("entries of the log").len() as u64,
                recovered.last.index - recovered.purged.index
            );
            Some(recovered)
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            None
        }
    }
}

fn frames(mut input: &[u8]) -> Vec<u8> {
    let mut segment = Vec::new();
    let mut crc = 0;
    frame(CRC, &[], &mut crc, &mut segment);
    let metadata = quorate_proto::etcdserverpb::Metadata { node_id: Some(1), cluster_id: Some(2) };
    frame(METADATA, &metadata.encode_to_vec(), &mut crc, &mut segment);
    while let [kind, length, rest @ ..] = input {
        let (data, after) = rest.split_at(rest.len().min(usize::from(*length)));
        frame(i64::from(*kind), data, &mut crc, &mut segment);
        input = after;
    }
    segment
}

/// Appends a record with its frame. The highest byte of the length field has a flag and the size of the padding, if
/// there is padding.
fn frame(kind: i64, data: &[u8], crc: &mut u32, segment: &mut Vec<u8>) {
    *crc = crc32c_append(*crc, data);
    let data = (!data.is_empty()).then(|| Bytes::copy_from_slice(data));
    let record = walpb::Record { r#type: Some(kind), crc: Some(*crc), data }.encode_to_vec();
    let padding = record.len().wrapping_neg() % 8;
    let mark = if padding == 0 { 0 } else { 0x80 | padding as u64 };
    segment.extend((record.len() as u64 | mark << 56).to_le_bytes());
    segment.extend(record);
    segment.extend([0; 7].iter().take(padding));
}
