//! Replays one segment, from its records or from its summary.

use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::position::Position;
use quorate_format::wal::{self as format, Decoder, Record, SegmentName};
use quorate_machine::mark;

use super::replay::{Replay, snapshot_change};
use crate::catalog::{Catalog, SeekPointSampler, Segment};
use crate::disk::{Disk, File};
use crate::error::Error;
use crate::read::FileReader;
use crate::summary::Summary;

/// Every segment begins with a CRC record and its metadata.
const MIN_HEADER_RECORDS: usize = 2;
/// Read buffer size during replay.
const SCAN_BYTES: u64 = 1 << 20;

/// Scan of one segment.
pub(super) struct SegmentScan<'a> {
    pub path: PathBuf,
    pub file: Arc<dyn File>,
    pub name: SegmentName,
    pub last_segment: bool,
    pub catalog: &'a mut Catalog,
    pub sampler: &'a mut SeekPointSampler,
}

pub(super) struct ScanResult {
    /// End of the last whole record.
    pub end: u64,
    pub size: u64,
    pub crc: u32,
    pub highest_index: u64,
    /// Whether the last whole record is a sync marker: a CRC record that proves all earlier records durable.
    pub sealed: bool,
    /// Why the record at `end` counts as torn, if it does.
    pub torn: Option<&'static str>,
}

impl SegmentScan<'_> {
    pub fn run(&mut self, replay: &mut Replay, prev_crc: Option<u32>) -> Result<(ScanResult, Summary), Error> {
        let size = self.file.size().map_err(Error::io("read", &self.path))?;
        let (start_index, mut summary) = (replay.last_index(), Summary::default());
        let reader = BufReader::with_capacity(size.min(SCAN_BYTES) as usize, FileReader::new(self.file.clone(), 0));
        let mut decoder = Decoder::new(reader, size, prev_crc, self.last_segment);
        let (mut torn, mut sealed) = (None, false);
        let mut records = 0;
        loop {
            let (offset, crc) = (decoder.offset(), decoder.crc());
            let record = match decoder.next() {
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(format::Error::Torn { reason, .. }) => {
                    torn = Some(reason);
                    break;
                }
                Err(format::Error::Damaged { offset, reason }) => return Err(self.corrupt(offset, reason.to_owned())),
                Err(format::Error::Read { source, .. }) => return Err(Error::io("read", &self.path)(source)),
            };
            records += 1;
            sealed = matches!(record, Record::Crc(_));
            match &record {
                Record::Entry(entry) => {
                    let seek_point = self.sampler.entry(entry.index, self.name.sequence, offset, crc);
                    summary.add_entry(Position::new(entry.term, entry.index), seek_point);
                }
                Record::Snapshot(snapshot) => summary.changes.push(snapshot_change(snapshot)),
                Record::Metadata { .. } | Record::State(_) | Record::Crc(_) => {}
            }
            match replay.record(record) {
                Ok(false) => {}
                // A snapshot marker has discarded all earlier entries.
                Ok(true) => self.sampler.reset(),
                Err(reason) => return Err(self.corrupt(offset, reason)),
            }
        }
        // A segment is renamed into place only after its header is fsynced, so a crash can't tear the header.
        if records < MIN_HEADER_RECORDS {
            return Err(self.corrupt(decoder.offset(), torn.unwrap_or("its header is missing").to_owned()));
        }
        summary.end = (decoder.offset(), decoder.crc());
        let highest_index = self.add_to_catalog(start_index, &summary);
        Ok((ScanResult { end: decoder.offset(), size, crc: decoder.crc(), highest_index, sealed, torn }, summary))
    }

    /// Returns the segment's metadata record and its summary, if the segment at `next` continues that.
    pub fn valid_summary(&self, disk: &dyn Disk, prev_crc: Option<u32>, next: &Path) -> Option<(Record, Summary)> {
        let summary = Summary::read(disk, &self.path, self.name.sequence)?;
        let (end, crc) = summary.end;
        header(&disk.open(next).ok()?, Some(crc))?;
        (self.file.size().ok()? >= end).then_some((header(&self.file, prev_crc)?, summary))
    }

    /// The hard state needs no summary, because the next segment begins with it.
    pub fn run_summary(&mut self, replay: &mut Replay, metadata: Record, summary: &Summary) -> Result<(), Error> {
        mark!("wal: replay reads a summary");
        let start_index = replay.last_index();
        replay.record(metadata).map_err(|reason| self.corrupt(0, reason))?;
        for change in &summary.changes {
            replay.change(*change).map_err(|reason| self.corrupt(0, reason))?;
        }
        self.add_to_catalog(start_index, summary);
        Ok(())
    }

    /// Returns the segment's highest index. `start_index` is the last one before the segment.
    fn add_to_catalog(&mut self, start_index: u64, summary: &Summary) -> u64 {
        let highest_index = summary.highest_index().max(start_index);
        let (name, path, file) = (self.name, self.path.clone(), self.file.clone());
        self.catalog.push_segment(Segment { name, path, file, highest_index });
        summary.seek_points.iter().for_each(|seek_point| self.catalog.push_seek_point(*seek_point));
        highest_index
    }

    fn corrupt(&self, offset: u64, reason: String) -> Error {
        mark!("wal: replay finds a corrupt record");
        Error::Corrupt { file: self.path.clone(), offset, reason }
    }
}

/// Returns a segment's metadata record, if the segment begins with `prev_crc`.
fn header(file: &Arc<dyn File>, prev_crc: Option<u32>) -> Option<Record> {
    let mut decoder = Decoder::new(FileReader::new(file.clone(), 0), file.size().ok()?, prev_crc, false);
    decoder.next().ok()?;
    decoder.next().ok()?
}
