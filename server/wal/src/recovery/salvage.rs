//! Makes a new log of what can be read of a damaged, incomplete or missing one, so that an administrator can continue with that.
//!
//! The new log begins after the store's last entry. It is a single segment, which comes after the old ones and gets its name when it is complete.
//! Then the old ones are moved to the directory [`DAMAGED`]. Until that is done, no start accepts the log, and another attempt has the same result.

use std::io::BufReader;
use std::path::Path;

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_format::wal::{Decoder, Encoder, Record, SegmentName, Snapshot};

use super::replay::reset_mark;
use crate::disk::Disk;
use crate::entry::{Entry, EntryKind, HardState, Metadata};
use crate::error::Error;
use crate::options::Options;
use crate::read::{FileReader, READ_BYTES};
use crate::writer::create;
use crate::writer::segment::{self, Blank};
use crate::writer::synced::Place;

/// Name of a directory beside the segments, for the original segments of a log that was replaced.
pub(crate) const DAMAGED: &str = "damaged";

type Segment = Decoder<BufReader<FileReader>>;

/// What can be read of a damaged log after the store's last entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Readable {
    /// Position of the last entry. In an empty log, that of the store's last entry.
    pub last: Position,
    /// Data of the last configuration change.
    pub members: Option<Bytes>,
}

/// Replaces the log by one that begins after `start`, the store's last entry. Returns false if there is nothing to continue with. Returns
/// [`Error::Purged`] if the log never had the entry after `start`, or has deleted it.
pub(crate) fn salvage(dir: &Path, owner: Metadata, start: Position, options: &Options) -> Result<bool, Error> {
    let disk = &*options.disk;
    disk.create_dir(dir).map_err(Error::io("create log directory", dir))?;
    let _lock = disk.lock(dir).map_err(|_| Error::InUse(dir.to_owned()))?;
    let old = names(disk, dir)?;
    let rest = Rest::of(disk, dir, &old, owner, start)?;
    let last = rest.last();
    if last.index == 0 {
        return Ok(false);
    }
    // The segment must also come after the last one that is known to have existed. Otherwise the log would seem to have lost its end.
    let synced = Place::read(disk, dir)?.map(|synced| synced.sequence);
    let newest = old.last().map(|name| name.sequence).max(synced);
    let name = SegmentName { sequence: newest.map_or(0, |newest| newest + 1), first_index: start.index + 1 };
    let blank = Blank::prepare(disk, dir, "0", options.segment_bytes)?;
    blank.publish(disk, dir, name, &rest.encode(owner))?;
    create::sync_name(disk, dir)?;
    put_aside(disk, dir, &old)?;
    tracing::warn!(
        path = %dir.display(),
        store_ends_at = %start,
        log_ends_at = %last,
        "made a new log of the entries that could be read; later writes are lost. The old segments are in the directory \"damaged\""
    );
    Ok(true)
}

/// Returns what [`salvage`] would continue with. Changes nothing.
pub(crate) fn readable(dir: &Path, owner: Metadata, start: Position, options: &Options) -> Result<Readable, Error> {
    let disk = &*options.disk;
    let rest = Rest::of(disk, dir, &names(disk, dir)?, owner, start)?;
    let last = rest.last();
    let is_change = |entry: &Entry| matches!(entry.kind, EntryKind::ConfChange | EntryKind::ConfChangeV2);
    Ok(Readable { last, members: rest.entries.into_iter().rfind(is_change).map(|entry| entry.data) })
}

/// Returns the member that the log belongs to, according to the first segment whose beginning can be read.
pub(crate) fn owner(dir: &Path, options: &Options) -> Option<Metadata> {
    let disk = &*options.disk;
    names(disk, dir).ok()?.iter().find_map(|name| {
        let mut segment = open(disk, &dir.join(name.to_string())).ok()?;
        match (segment.next(), segment.next()) {
            (Ok(_), Ok(Some(Record::Metadata { node_id, cluster_id }))) => Some(Metadata { node_id, cluster_id }),
            _ => None,
        }
    })
}

/// Returns the names of the segments in order.
fn names(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentName>, Error> {
    let files = disk.list(dir).map_err(Error::io("list log directory", dir))?;
    let mut names: Vec<SegmentName> = files.iter().filter_map(|file| file.parse().ok()).collect();
    names.sort_unstable();
    Ok(names)
}

fn open(disk: &dyn Disk, path: &Path) -> Result<Segment, Error> {
    let file = disk.open(path).map_err(Error::io("open", path))?;
    let size = file.size().map_err(Error::io("read", path))?;
    let reader = BufReader::with_capacity(READ_BYTES, FileReader::new(file, 0));
    Ok(Decoder::new(reader, size, None, false))
}

/// Moves segments to the directory [`DAMAGED`]. Begins with the newest, so that the log has a gap until all are moved.
fn put_aside(disk: &dyn Disk, dir: &Path, segments: &[SegmentName]) -> Result<(), Error> {
    if segments.is_empty() {
        return Ok(());
    }
    let folder = dir.join(DAMAGED);
    disk.create_dir(&folder).map_err(Error::io("create directory", &folder))?;
    let kept = disk.list(&folder).map_err(Error::io("list directory", &folder))?;
    for name in segments.iter().rev().map(SegmentName::to_string) {
        // The directory may have a segment of the same name from an earlier log.
        let (mut place, mut number) = (name.clone(), 0);
        while kept.contains(&place) {
            number += 1;
            place = format!("{name}.{number}");
        }
        let segment = dir.join(&name);
        disk.rename(&segment, &folder.join(place)).map_err(Error::io("move", &segment))?;
    }
    disk.sync_dir(&folder).map_err(Error::io("sync directory", &folder))?;
    disk.sync_dir(dir).map_err(Error::io("sync directory", dir))
}

/// The entries after the store's last one that can be read. They fit into memory, because the store had them there too.
struct Rest {
    /// The store's last entry.
    start: Position,
    entries: Vec<Entry>,
    /// Whether the entry that is read next can follow `entries`. False if others are missing in between.
    is_whole: bool,
    /// Term of the log's own entry at the index of `start`, if that was read directly before the following ones.
    term_at_start: Option<u64>,
    /// The state that was saved last.
    state: Option<HardState>,
    /// Checksum of all records so far. `None` after damage.
    chain: Option<u32>,
}

impl Rest {
    fn new(start: Position) -> Self {
        Self { start, entries: Vec::new(), is_whole: false, term_at_start: None, state: None, chain: None }
    }

    /// Reads the segments with these names.
    fn of(disk: &dyn Disk, dir: &Path, names: &[SegmentName], owner: Metadata, start: Position) -> Result<Self, Error> {
        let first_index = names.iter().map(|name| name.first_index).min();
        if let Some(first_index) = first_index.filter(|first_index| *first_index > start.index + 1) {
            return Err(Error::Purged { index: start.index + 1, first_index });
        }
        let mut rest = Self::new(start);
        for name in names {
            let path = dir.join(name.to_string());
            rest.read(open(disk, &path)?, &path, owner)?;
        }
        Ok(rest)
    }

    /// Returns the position of the last entry.
    fn last(&self) -> Position {
        self.entries.last().map_or(self.start, |entry| entry.position)
    }

    /// Reads a segment up to its end or its damage.
    fn read(&mut self, mut segment: Segment, path: &Path, owner: Metadata) -> Result<(), Error> {
        loop {
            let record = match segment.next() {
                Ok(Some(record)) => record,
                Ok(None) => return Ok(()),
                Err(damage) => {
                    tracing::warn!(path = %path.display(), error = &damage as &dyn std::error::Error, "the log is damaged");
                    self.chain = None;
                    return Ok(());
                }
            };
            match record {
                // A segment begins with the checksum of everything before it.
                Record::Crc(crc) if self.chain != Some(crc) => (self.is_whole, self.term_at_start) = (false, None),
                Record::Metadata { node_id, cluster_id } if (Metadata { node_id, cluster_id }) != owner => {
                    tracing::warn!(path = %path.display(), "the segment belongs to another member");
                    self.chain = None;
                    return Ok(());
                }
                Record::Entry(entry) => self.take(Entry::from_record(entry)),
                Record::State(state) => self.state = Some(state),
                Record::Snapshot(Snapshot { index, conf_state: Some(members), .. }) if members == reset_mark() => {
                    // The store lacks the snapshot after which the log continued.
                    if index > self.start.index {
                        return Err(Error::Purged { index: self.start.index + 1, first_index: index + 1 });
                    }
                    self.entries.clear();
                }
                Record::Crc(_) | Record::Metadata { .. } | Record::Snapshot(_) => {}
            }
            self.chain = Some(segment.crc());
        }
    }

    /// Takes the next entry, if it follows the others without a gap. As on replay, it replaces those with the same or a higher index.
    fn take(&mut self, entry: Entry) {
        let Position { term, index } = entry.position;
        let Some(place) = index.checked_sub(self.start.index + 1) else {
            self.entries.clear();
            self.term_at_start = (index == self.start.index).then_some(term);
            return;
        };
        if place == 0 {
            // The store may have applied an entry that the log lacks. Then the log has others from there on, which were never committed.
            self.is_whole = self.term_at_start.unwrap_or(self.start.term) == self.start.term && term >= self.start.term;
        }
        self.is_whole &= place <= self.entries.len() as u64;
        if self.is_whole {
            self.entries.truncate(place as usize);
            self.entries.push(entry);
        }
    }

    /// Returns the content of the new segment.
    fn encode(&self, owner: Metadata) -> Vec<u8> {
        let Position { term, index } = self.start;
        // Without the latest state, the member votes for itself. Its term must not be lower than that of its last entry.
        let own = HardState { term: self.last().term, vote: owner.node_id, ..HardState::default() };
        let state = self.state.filter(|state| state.term >= own.term).unwrap_or(own);
        let mut encoder = Encoder::new(0);
        let mut segment = segment::head(&mut encoder, owner, Some(HardState { commit: index, ..state }));
        let marker = Snapshot { index, term, conf_state: Some(reset_mark()) };
        encoder.append(&Record::Snapshot(marker), &mut segment);
        for entry in &self.entries {
            encoder.append_entry(&entry.to_record(), &mut segment);
        }
        segment
    }
}
