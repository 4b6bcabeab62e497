//! A sparse index from Raft indexes to offsets in WAL segments.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_format::wal::SegmentName;

use super::disk::File;

/// Sparse index of the entries on disk: the segments, and a seek point about every 64 KiB.
///
/// It covers written entries, not queued ones. As on replay, an entry overwrites earlier ones with the same or a higher
/// index.
#[derive(Default)]
pub(super) struct Catalog {
    segments: VecDeque<Segment>,
    /// File offsets of sampled entries, in ascending order of Raft index. Any other entry is found by decoding forward
    /// from the preceding sample, which is always in the same segment.
    seek_points: VecDeque<SeekPoint>,
}

#[derive(Clone)]
pub(super) struct Segment {
    pub(super) name: SegmentName,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    /// Highest entry index written to the segment, including overwritten entries. Starts at the WAL's last index when
    /// the segment is created.
    pub(super) highest_index: u64,
}

/// An offset in a segment at which decoding can start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SeekPoint {
    pub(super) first_index: u64,
    pub(super) sequence: u64,
    /// Byte offset of the entry's frame.
    pub(super) offset: u64,
    /// The rolling CRC at `offset`, needed to verify the records from there on.
    pub(super) prev_crc: u32,
}

/// Consecutive entries to read from one segment.
pub(super) struct EntryRun {
    pub(super) segment: Segment,
    pub(super) seek_point: SeekPoint,
    /// Exclusive end of the range.
    pub(super) end_index: u64,
}

impl Catalog {
    pub(super) fn push_segment(&mut self, segment: Segment) {
        debug_assert!(self.segments.back().is_none_or(|last| last.name.sequence + 1 == segment.name.sequence));
        self.segments.push_back(segment);
    }

    pub(super) fn push_seek_point(&mut self, seek_point: SeekPoint) {
        while self.seek_points.back().is_some_and(|last| last.first_index >= seek_point.first_index) {
            self.seek_points.pop_back();
        }
        self.seek_points.push_back(seek_point);
    }

    /// Raises a segment's highest index to `index`.
    pub(super) fn raise_highest_index(&mut self, sequence: u64, index: u64) {
        if let Some(segment) = self.segments.iter_mut().rev().find(|segment| segment.name.sequence == sequence) {
            segment.highest_index = segment.highest_index.max(index);
        }
    }

    /// Returns where to read the entries `start..end`, in order. `None` if some of them were never written.
    pub(super) fn runs(&self, start: u64, end: u64) -> Option<Vec<EntryRun>> {
        let first = self.seek_points.partition_point(|seek_point| seek_point.first_index <= start).checked_sub(1)?;
        let seek_points = self.seek_points.range(first..).take_while(|seek_point| seek_point.first_index < end);
        let ends = self.seek_points.range(first + 1..).map(|next| next.first_index.min(end)).chain([end]);
        seek_points
            .zip(ends)
            .map(|(seek_point, end_index)| {
                let segment =
                    self.segments.iter().find(|segment| segment.name.sequence == seek_point.sequence)?.clone();
                Some(EntryRun { segment, seek_point: *seek_point, end_index })
            })
            .collect()
    }

    /// Returns the oldest segment if it comes before segment `sequence` and has no entry after `index`.
    pub(super) fn oldest_below(&self, index: u64, sequence: u64) -> Option<&Segment> {
        self.segments.front().filter(|oldest| oldest.highest_index <= index && oldest.name.sequence < sequence)
    }

    pub(super) fn remove_oldest(&mut self) -> Option<Segment> {
        debug_assert!(self.segments.len() > 1, "the active segment is never removed");
        let segment = self.segments.pop_front()?;
        while self.seek_points.front().is_some_and(|seek_point| seek_point.sequence <= segment.name.sequence) {
            self.seek_points.pop_front();
        }
        Some(segment)
    }

    /// Returns the index before each segment's first entry, from the newest segment to the oldest.
    pub(super) fn boundaries(&self) -> impl Iterator<Item = u64> {
        self.segments.iter().rev().map(|segment| segment.name.first_index.saturating_sub(1))
    }

    pub(super) fn segment_count(&self) -> usize {
        self.segments.len()
    }
}

/// Chooses the entries whose file offsets (seek points) are recorded in the WAL's sparse index.
#[derive(Default)]
pub(super) struct SeekPointSampler {
    /// The Raft index that the next entry should have, and the file offset last recorded in the sparse index. `None` if
    /// the next entry's offset must be recorded.
    last: Option<(u64, SeekPoint)>,
}

/// Approximate distance between seek points, which bounds the bytes decoded to reach an entry.
const SEEK_POINT_INTERVAL_BYTES: u64 = 64 << 10;

impl SeekPointSampler {
    /// Returns a seek point for an entry written at this offset, if it needs one.
    pub(super) fn entry(&mut self, index: u64, sequence: u64, offset: u64, prev_crc: u32) -> Option<SeekPoint> {
        if let Some((next_index, seek_point)) = &mut self.last
            && *next_index == index
            && seek_point.sequence == sequence
            && offset - seek_point.offset < SEEK_POINT_INTERVAL_BYTES
        {
            *next_index += 1;
            return None;
        }
        let seek_point = SeekPoint { first_index: index, sequence, offset, prev_crc };
        self.last = Some((index + 1, seek_point));
        Some(seek_point)
    }

    /// Forces a seek point at the next entry, because it isn't contiguous with the previous ones.
    pub(super) fn reset(&mut self) {
        self.last = None;
    }
}
