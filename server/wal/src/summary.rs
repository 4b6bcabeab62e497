//! Summaries of old segments, which spare recovery from reading their entries.
//!
//! A summary has the positions of a segment's entries, its snapshot markers and its seek points. It is valid if it ends
//! with the rolling CRC at which the next segment begins. Without a valid one, recovery reads the segment. So a summary
//! needs no fsync, and has the suffix of a temporary file, which etcd ignores and earlier releases remove.

use std::path::{Path, PathBuf};

use quorate_format::position::Position;
use quorate_format::wal::SegmentName;

use super::catalog::SeekPoint;
use super::disk::Disk;

const SUFFIX: &str = ".summary.tmp";

/// What a segment's records do to the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// Consecutive entries of one term.
    Entries {
        first: Position,
        last_index: u64,
    },
    Snapshot {
        position: Position,
        resets: bool,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) changes: Vec<Change>,
    pub(super) seek_points: Vec<SeekPoint>,
    /// The offset and the rolling CRC after the last record.
    pub(super) end: (u64, u32),
}

fn path(segment: &Path) -> PathBuf {
    let mut path = segment.as_os_str().to_owned();
    path.push(SUFFIX);
    path.into()
}

/// Ignores errors, because most segments have no summary.
pub(super) fn remove(disk: &dyn Disk, segment: &Path) {
    let _ = disk.remove_file(&path(segment));
}

/// Returns the segment that the file with this name summarizes.
pub(super) fn segment_of(file_name: &str) -> Option<SegmentName> {
    file_name.strip_suffix(SUFFIX)?.parse().ok()
}

impl Summary {
    pub(super) fn add_entry(&mut self, position: Position, seek_point: Option<SeekPoint>) {
        self.seek_points.extend(seek_point);
        match self.changes.last_mut() {
            Some(Change::Entries { first, last_index })
                if (first.term, *last_index + 1) == (position.term, position.index) =>
            {
                *last_index = position.index;
            }
            _ => self.changes.push(Change::Entries { first: position, last_index: position.index }),
        }
    }

    pub(super) fn highest_index(&self) -> u64 {
        let last_indexes = self.changes.iter().map(|change| match change {
            Change::Entries { last_index, .. } => *last_index,
            Change::Snapshot { .. } => 0,
        });
        last_indexes.max().unwrap_or_default()
    }

    /// A failure only makes the next start slower.
    pub(super) fn write(&self, disk: &dyn Disk, segment: &Path) {
        let changes = self.changes.iter().map(|change| match *change {
            Change::Entries { first, last_index } => [0, first.term, first.index, last_index],
            Change::Snapshot { position, resets } => [1, position.term, position.index, resets.into()],
        });
        let seek_points = self.seek_points.iter().map(|one| [2, one.first_index, one.offset, one.prev_crc.into()]);
        let records = changes.chain(seek_points).chain([[3, self.end.0, self.end.1.into(), 0]]);
        let mut bytes: Vec<u8> = records.flatten().flat_map(u64::to_le_bytes).collect();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        if let Err(error) = disk.write(&path(segment), &bytes) {
            tracing::warn!(path = %segment.display(), %error, "cannot write the summary of a WAL segment");
        }
    }

    /// Returns `None` if the summary is missing or corrupt.
    pub(super) fn read(disk: &dyn Disk, segment: &Path, sequence: u64) -> Option<Self> {
        let bytes = disk.read(&path(segment)).ok()?;
        let (records, _) =
            bytes.split_last_chunk().filter(|(rest, crc)| crc32c::crc32c(rest).to_le_bytes() == **crc)?;
        let mut summary = Self::default();
        for record in records.as_chunks::<8>().0.as_chunks::<4>().0 {
            match record.map(u64::from_le_bytes) {
                [0, term, index, last_index] => {
                    summary.changes.push(Change::Entries { first: Position { term, index }, last_index });
                }
                [1, term, index, resets] => {
                    summary.changes.push(Change::Snapshot { position: Position { term, index }, resets: resets != 0 });
                }
                [2, first_index, offset, crc] => {
                    summary.seek_points.push(SeekPoint { first_index, sequence, offset, prev_crc: crc as u32 });
                }
                [3, offset, crc, _] => return Some(Self { end: (offset, crc as u32), ..summary }),
                _ => break,
            }
        }
        None
    }
}
