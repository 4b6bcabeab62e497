//! Reads recent entries from memory and others from the segments.

use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_format::wal::{self as format, Decoder, Record};
use quorate_machine::background::YieldTimer;
use quorate_machine::mark;

use super::catalog::EntryRun;
use super::disk::File;
use super::entry::Entry;
use super::error::Error;
use super::shared::{Shared, State};
use super::summary;

/// Buffer size for segment reads.
pub(super) const READ_BYTES: usize = 128 << 10;

pub(super) fn read(shared: &Shared, range: Range<u64>, limit_bytes: usize) -> Result<Vec<Entry>, Error> {
    let mut limit = SizeLimit { limit_bytes, used_bytes: 0, full: false };
    let mut entries = Vec::new();

    // Look up the on-disk and cached parts under one lock, so that a truncation or purge can't come between them.
    let (runs, recent) = {
        let state = shared.state.lock();
        let end = range.end.min(state.last.index + 1);
        let first_index = state.purged.index + 1;
        if range.start >= end {
            return Ok(entries);
        }
        if range.start < first_index {
            return Err(Error::Purged { index: range.start, first_index });
        }
        let memory_from = state.tail.first_index().unwrap_or(end).max(range.start);
        if memory_from == range.start {
            return Ok(from_tail(&state, memory_from..end, limit_bytes));
        }
        mark!("wal: evicted entries are read from disk");
        let disk_end = memory_from.min(end);
        let runs =
            state.catalog.runs(range.start, disk_end).ok_or(Error::Purged { index: range.start, first_index })?;
        // It isn't known yet how much of the size limit the entries on disk will use, so this may clone too many cached
        // entries. That is cheap, because clones share their data.
        (runs, from_tail(&state, memory_from..end, limit_bytes))
    };

    for run in runs {
        read_run(shared, &run, range.start, &mut limit, &mut entries)?;
        if limit.full {
            return Ok(entries);
        }
    }
    entries.extend(recent.into_iter().take_while(|entry| limit.admit(entry)));
    debug_assert!(entries.iter().zip(range).all(|(entry, index)| entry.position.index == index));
    Ok(entries)
}

pub(super) fn read_cached(shared: &Shared, range: Range<u64>, limit_bytes: usize) -> Option<Vec<Entry>> {
    let state = shared.state.lock();
    if range.is_empty() || range.start > state.last.index {
        return Some(Vec::new());
    }
    let is_cached = range.start > state.purged.index && range.start >= state.tail.first_index()?;
    is_cached.then(|| from_tail(&state, range, limit_bytes))
}

fn from_tail(state: &State, range: Range<u64>, limit_bytes: usize) -> Vec<Entry> {
    let mut limit = SizeLimit { limit_bytes, used_bytes: 0, full: false };
    let wanted = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
    state.tail.entries_from(range.start).take(wanted).take_while(|entry| limit.admit(entry)).cloned().collect()
}

/// Verifies the checksums of about `limit_bytes` of entries from index `start`, bypassing the cache. Returns the next
/// index, or `None` if no durable entries are left.
pub(super) fn verify(shared: &Shared, start: u64, limit_bytes: usize) -> Result<Option<u64>, Error> {
    let (start, runs) = {
        let state = shared.state.lock();
        let start = start.max(state.purged.index + 1);
        let end = state.durable_index.min(state.last.index) + 1;
        (start, if start < end { state.catalog.runs(start, end) } else { None })
    };
    let mut limit = SizeLimit { limit_bytes, used_bytes: 0, full: false };
    let (mut entries, mut yield_timer) = (Vec::new(), YieldTimer::start());
    for run in runs.unwrap_or_default() {
        read_run(shared, &run, start, &mut limit, &mut entries)?;
        if limit.full {
            break;
        }
        yield_timer.maybe_yield();
    }
    Ok(entries.last().map(|entry| entry.position.index + 1))
}

/// Reads consecutive entries from one segment, skipping those before index `start`.
fn read_run(
    shared: &Shared,
    run: &EntryRun,
    start: u64,
    limit: &mut SizeLimit,
    entries: &mut Vec<Entry>,
) -> Result<(), Error> {
    decode_run(run, start, limit, entries).inspect_err(|_| {
        // Recovery must find the fault again, so it must read this segment.
        shared.has_failed_read.store(true, Ordering::Relaxed);
        summary::remove(&*shared.disk, &run.segment.path);
    })
}

fn decode_run(run: &EntryRun, start: u64, limit: &mut SizeLimit, entries: &mut Vec<Entry>) -> Result<(), Error> {
    let EntryRun { segment, seek_point, end_index } = run;
    let size = segment.file.size().map_err(Error::io("read", &segment.path))?;
    let reader = BufReader::with_capacity(READ_BYTES, FileReader::new(segment.file.clone(), seek_point.offset));
    let mut decoder = Decoder::resume(reader, size, seek_point.offset, seek_point.prev_crc);
    let corrupt = |offset, reason: String| Error::Corrupt { file: segment.path.clone(), offset, reason };

    let mut next_index = seek_point.first_index;
    while next_index < *end_index {
        let offset = decoder.offset();
        let record = match decoder.next() {
            Ok(Some(record)) => record,
            Ok(None) => return Err(corrupt(offset, format!("the WAL ends before entry {next_index}"))),
            Err(format::Error::Read { source, .. }) => return Err(Error::io("read", &segment.path)(source)),
            Err(format::Error::Torn { offset, reason } | format::Error::Damaged { offset, reason }) => {
                return Err(corrupt(offset, reason.to_owned()));
            }
        };
        let Record::Entry(entry) = record else { continue };
        if entry.index != next_index {
            return Err(corrupt(offset, format!("entry {} where {next_index} should be", entry.index)));
        }
        next_index += 1;
        if entry.index >= start {
            let entry = Entry::from_record(entry);
            if !limit.admit(&entry) {
                return Ok(());
            }
            entries.push(entry);
        }
    }
    Ok(())
}

/// Tracks the bytes read against the caller's limit.
struct SizeLimit {
    limit_bytes: usize,
    used_bytes: usize,
    full: bool,
}

impl SizeLimit {
    /// Returns whether the limit still allows this entry. Always true for the first one.
    fn admit(&mut self, entry: &Entry) -> bool {
        let bytes = entry.data.len();
        // Counts empty entries as one byte, so that the limit also bounds the number of entries.
        let total = self.used_bytes.saturating_add(bytes.max(1));
        self.full = self.full || self.used_bytes > 0 && total > self.limit_bytes;
        if !self.full {
            self.used_bytes = total;
        }
        !self.full
    }
}

/// Adapts a [`File`] to [`Read`], starting at an offset.
pub(super) struct FileReader {
    file: Arc<dyn File>,
    offset: u64,
}

impl FileReader {
    pub(super) fn new(file: Arc<dyn File>, offset: u64) -> Self {
        Self { file, offset }
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}
