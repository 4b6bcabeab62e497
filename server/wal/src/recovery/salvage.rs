//! Salvage: rebuilds a corrupt, truncated or missing WAL from its readable entries, at an administrator's request.
//!
//! The new WAL starts after the store's applied position. It is a single segment, numbered after the old ones and
//! renamed into place when complete. The old segments are then moved to [`QUARANTINE_DIR`]. Until that is done, the WAL
//! fails to open, and a retry gives the same result.

use std::io::{self, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_format::wal::{Decoder, Encoder, Record, SegmentName, Snapshot};
use quorate_machine::mark;

use super::replay::reset_conf_state;
use super::resync;
use crate::disk::{Disk, File};
use crate::entry::{Entry, EntryKind, HardState, Metadata};
use crate::error::Error;
use crate::options::Options;
use crate::read::READ_BYTES;
use crate::writer::create;
use crate::writer::segment::{self, TempSegment};
use crate::writer::synced::WalOffset;

/// Subdirectory to which salvage moves the original segments.
pub(crate) const QUARANTINE_DIR: &str = "damaged";

type SegmentDecoder = Decoder<BufReader<LenientReader>>;

/// Summary of the entries that a salvage would recover.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SalvagePreview {
    /// Position of the last readable entry, or the store's applied position if there is no later one.
    pub last: Position,
    /// Data of the last `ConfChangeV2` entry. etcd's `ConfChange` entries don't list the members.
    pub members: Option<Bytes>,
}

/// Replaces the WAL with one that starts after `start`, the store's applied position. Returns false if neither the
/// store nor the WAL has any entry, and [`Error::Purged`] if there is a gap between `start` and the WAL.
pub(crate) fn salvage(dir: &Path, owner: Metadata, start: Position, options: &Options) -> Result<bool, Error> {
    let disk = &*options.disk;
    disk.create_dir(dir).map_err(Error::io("create WAL directory", dir))?;
    let _lock = disk.lock(dir).map_err(|_| Error::InUse(dir.to_owned()))?;
    let old = names(disk, dir)?;
    let salvaged = SalvagedEntries::from_segments(disk, dir, &old, owner, start)?;
    let last = salvaged.last();
    if last.index == 0 {
        return Ok(false);
    }
    // Number the new segment after all old ones, including a missing segment that `synced.tmp` records as fsynced.
    // Otherwise recovery would find that the WAL ends before its last fsync, and report lost writes.
    let synced = WalOffset::read(disk, dir)?.map(|synced| synced.sequence);
    let newest = old.last().map(|name| name.sequence).max(synced);
    let name = SegmentName { sequence: newest.map_or(0, |newest| newest + 1), first_index: start.index + 1 };
    let temp = TempSegment::preallocate(disk, dir, "0", options.segment_bytes)?;
    temp.publish(disk, dir, name, &salvaged.encode(owner))?;
    create::sync_parent(disk, dir)?;
    quarantine(disk, dir, &old)?;
    tracing::warn!(
        path = %dir.display(),
        store_ends_at = %start,
        log_ends_at = %last,
        "rebuilt the WAL from its readable entries; any later writes are lost. The old segments are in the directory \
         \"damaged\""
    );
    Ok(true)
}

/// Returns what [`salvage`] would recover, as a dry run.
pub(crate) fn preview(
    dir: &Path,
    owner: Metadata,
    start: Position,
    options: &Options,
) -> Result<SalvagePreview, Error> {
    let disk = &*options.disk;
    let salvaged = SalvagedEntries::from_segments(disk, dir, &names(disk, dir)?, owner, start)?;
    let last = salvaged.last();
    let is_change = |entry: &Entry| entry.kind == EntryKind::ConfChangeV2;
    Ok(SalvagePreview { last, members: salvaged.entries.into_iter().rfind(is_change).map(|entry| entry.data) })
}

/// Returns the member that the WAL belongs to, according to the first segment whose header can be read.
pub(crate) fn owner(dir: &Path, options: &Options) -> Option<Metadata> {
    let disk = &*options.disk;
    names(disk, dir).ok()?.iter().find_map(|name| {
        let mut segment = SegmentFile::open(disk, &dir.join(name.to_string())).ok()?.decoder();
        match (segment.next(), segment.next()) {
            (Ok(_), Ok(Some(Record::Metadata { node_id, cluster_id }))) => Some(Metadata { node_id, cluster_id }),
            _ => None,
        }
    })
}

/// Returns the names of the segments in order.
fn names(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentName>, Error> {
    let files = disk.list(dir).map_err(Error::io("list WAL directory", dir))?;
    let mut names: Vec<SegmentName> = files.iter().filter_map(|file| file.parse().ok()).collect();
    names.sort_unstable();
    Ok(names)
}

struct SegmentFile {
    file: Arc<dyn File>,
    size: u64,
}

impl SegmentFile {
    fn open(disk: &dyn Disk, path: &Path) -> Result<Self, Error> {
        let file = disk.open(path).map_err(Error::io("open", path))?;
        Ok(Self { size: file.size().map_err(Error::io("read", path))?, file })
    }

    fn decoder(&self) -> SegmentDecoder {
        Decoder::new(self.reader(0), self.size, None, false)
    }

    /// `crc` is the rolling CRC before the frame at `offset`.
    fn decoder_at(&self, offset: u64, crc: u32) -> SegmentDecoder {
        Decoder::resume(self.reader(offset), self.size, offset, crc)
    }

    /// Returns a decoder for the records behind the place at which `stopped` has ended, if there are any.
    fn decoder_after(&self, stopped: &SegmentDecoder) -> Option<SegmentDecoder> {
        let frame = resync::next_frame(&*self.file, stopped.offset(), self.size)?;
        let guess = match frame.start == stopped.offset() {
            // Only the frame's CRC may be damaged.
            true => (frame.end, frame.compute_crc(&*self.file, stopped.crc())),
            // Only a sync marker may be missing, which doesn't change the rolling CRC.
            false => (frame.start, stopped.crc()),
        };
        let is_right = matches!(self.decoder_at(guess.0, guess.1).next(), Ok(Some(_)));
        let (offset, crc) = if is_right { guess } else { (frame.end, frame.crc) };
        Some(self.decoder_at(offset, crc))
    }

    fn reader(&self, offset: u64) -> BufReader<LenientReader> {
        BufReader::with_capacity(READ_BYTES, LenientReader { file: self.file.clone(), offset })
    }
}

/// Reads zeros in place of bad sectors, so that they damage only their own records.
struct LenientReader {
    file: Arc<dyn File>,
    offset: u64,
}

impl Read for LenientReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        resync::read_or_zero(&*self.file, buffer, self.offset);
        self.offset += buffer.len() as u64;
        Ok(buffer.len())
    }
}

/// Moves the segments of the corrupt WAL to [`QUARANTINE_DIR`], newest first. If a crash interrupts this, the remaining
/// segment numbers have a gap, so the half-salvaged WAL fails to open.
fn quarantine(disk: &dyn Disk, dir: &Path, segments: &[SegmentName]) -> Result<(), Error> {
    if segments.is_empty() {
        return Ok(());
    }
    let target_dir = dir.join(QUARANTINE_DIR);
    disk.create_dir(&target_dir).map_err(Error::io("create directory", &target_dir))?;
    let existing = disk.list(&target_dir).map_err(Error::io("list directory", &target_dir))?;
    for name in segments.iter().rev().map(SegmentName::to_string) {
        // The directory may have a segment of the same name from an earlier WAL.
        let (mut target, mut number) = (name.clone(), 0);
        while existing.contains(&target) {
            number += 1;
            target = format!("{name}.{number}");
        }
        let segment = dir.join(&name);
        disk.rename(&segment, &target_dir.join(target)).map_err(Error::io("move", &segment))?;
    }
    disk.sync_dir(&target_dir).map_err(Error::io("sync directory", &target_dir))?;
    disk.sync_dir(dir).map_err(Error::io("sync directory", dir))
}

/// The entries that can still be read from a corrupt WAL, after the store's applied position. They fit in memory,
/// because their unflushed changes were in RocksDB's memtables before.
struct SalvagedEntries {
    /// The store's applied position.
    start: Position,
    entries: Vec<Entry>,
    /// Whether the next entry can be appended to `entries` without a gap.
    is_contiguous: bool,
    /// Term of the WAL's entry at the store's applied index, used to check that the WAL and the store agree. `None` if
    /// that entry wasn't read, or if records are missing after it.
    term_at_start: Option<u64>,
    /// The last saved hard state.
    state: Option<HardState>,
    /// The rolling CRC so far. `None` after a corrupt record.
    prev_crc: Option<u32>,
}

impl SalvagedEntries {
    fn new(start: Position) -> Self {
        Self { start, entries: Vec::new(), is_contiguous: false, term_at_start: None, state: None, prev_crc: None }
    }

    fn from_segments(
        disk: &dyn Disk,
        dir: &Path,
        names: &[SegmentName],
        owner: Metadata,
        start: Position,
    ) -> Result<Self, Error> {
        let first_index = names.iter().map(|name| name.first_index).min();
        if let Some(first_index) = first_index.filter(|first_index| *first_index > start.index + 1) {
            return Err(Error::Purged { index: start.index + 1, first_index });
        }
        let mut salvaged = Self::new(start);
        for name in names {
            let path = dir.join(name.to_string());
            salvaged.read_segment(&SegmentFile::open(disk, &path)?, &path, owner)?;
        }
        Ok(salvaged)
    }

    fn last(&self) -> Position {
        self.entries.last().map_or(self.start, |entry| entry.position)
    }

    /// Reads a segment, and continues behind damage that precedes the first entry which the store lacks.
    fn read_segment(&mut self, segment: &SegmentFile, path: &Path, owner: Metadata) -> Result<(), Error> {
        let (mut decoder, mut has_skipped) = (segment.decoder(), false);
        // A client's value may look like records. So the reading goes on after any that were found behind damage: the
        // real ones that follow replace them.
        while self.read(&mut decoder, path, owner)?
            && (self.entries.is_empty() || has_skipped)
            && let Some(next) = segment.decoder_after(&decoder)
        {
            (self.is_contiguous, self.term_at_start, self.prev_crc) = (false, None, Some(next.crc()));
            (decoder, has_skipped) = (next, true);
        }
        Ok(())
    }

    /// Reads up to the segment's end or the next corrupt record. Returns false if it belongs to another member.
    fn read(&mut self, segment: &mut SegmentDecoder, path: &Path, owner: Metadata) -> Result<bool, Error> {
        loop {
            let record = match segment.next() {
                Ok(Some(record)) => record,
                Ok(None) => return Ok(true),
                Err(corruption) => {
                    mark!("wal: salvage stops at a corrupt record");
                    tracing::warn!(path = %path.display(), error = &corruption as &dyn std::error::Error, "the WAL is corrupt");
                    self.prev_crc = None;
                    return Ok(true);
                }
            };
            match record {
                // A mismatch in the rolling CRC means that earlier records are missing.
                Record::Crc(crc) if self.prev_crc != Some(crc) => {
                    (self.is_contiguous, self.term_at_start) = (false, None)
                }
                Record::Metadata { node_id, cluster_id } if (Metadata { node_id, cluster_id }) != owner => {
                    tracing::warn!(path = %path.display(), "the segment belongs to another member");
                    self.prev_crc = None;
                    return Ok(false);
                }
                Record::Entry(entry) => self.push(Entry::from_record(entry)),
                Record::State(state) => self.state = Some(state),
                Record::Snapshot(Snapshot { index, conf_state: Some(members), .. })
                    if members == reset_conf_state() =>
                {
                    // The WAL was reset to a snapshot that the store doesn't have.
                    if index > self.start.index {
                        return Err(Error::Purged { index: self.start.index + 1, first_index: index + 1 });
                    }
                    self.entries.clear();
                }
                Record::Crc(_) | Record::Metadata { .. } | Record::Snapshot(_) => {}
            }
            self.prev_crc = Some(segment.crc());
        }
    }

    /// Appends an entry unless there is a gap before it. As on replay, it overwrites entries with the same or a higher
    /// index.
    fn push(&mut self, entry: Entry) {
        let Position { term, index } = entry.position;
        let Some(offset) = index.checked_sub(self.start.index + 1) else {
            self.entries.clear();
            self.term_at_start = (index == self.start.index).then_some(term);
            return;
        };
        if offset == 0 {
            // This is the first entry after the store's applied index. Keep it only if the WAL's terms agree with the
            // store. The store may have applied a new leader's entry that never reached this WAL. The WAL then still
            // has an old leader's entries, which were never committed.
            self.is_contiguous =
                self.term_at_start.unwrap_or(self.start.term) == self.start.term && term >= self.start.term;
        }
        self.is_contiguous &= offset <= self.entries.len() as u64;
        if self.is_contiguous {
            self.entries.truncate(offset as usize);
            debug_assert_eq!(index, self.last().index + 1, "the salvaged log has no gaps");
            self.entries.push(entry);
        }
    }

    /// Returns the content of the new segment.
    fn encode(&self, owner: Metadata) -> Vec<u8> {
        let Position { term, index } = self.start;
        // The saved hard state may be lost, or older than the last entry. In that case, create one with the last
        // entry's term and a vote for this member.
        let own = HardState { term: self.last().term, vote: owner.node_id, ..HardState::default() };
        let state = self.state.filter(|state| state.term >= own.term).unwrap_or(own);
        let mut encoder = Encoder::new(0);
        let mut segment = segment::header(&mut encoder, owner, Some(HardState { commit: index, ..state }));
        let marker = Snapshot { index, term, conf_state: Some(reset_conf_state()) };
        encoder.append(&Record::Snapshot(marker), &mut segment);
        for entry in &self.entries {
            encoder.append_entry(&entry.to_record(), &mut segment);
        }
        segment
    }
}
