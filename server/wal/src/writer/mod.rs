//! The WAL writer thread: group commit and segment rotation.

pub(crate) mod completion;
pub(crate) mod create;
pub(crate) mod pipeline;
mod purge;
pub(crate) mod segment;
pub(crate) mod synced;

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pipeline::SegmentPipeline;
use purge::Purge;
use quorate_format::wal::{Encoder, FRAME_OVERHEAD_BYTES_MAX, Record, SegmentName, Snapshot};
use quorate_machine::mark;
use segment::TempSegment;
use synced::{SyncWatermark, WalOffset};

use super::catalog::{SeekPoint, SeekPointSampler, Segment};
use super::disk::File;
use super::entry::{Entry, HardState, Metadata};
use super::error::WriteFailure;
use super::options::Options;
use super::recovery::replay::reset_conf_state;
use super::shared::{Command, Shared, State};
use super::summary::{Change, Summary};

/// The single writer of the WAL. It does group commit: it encodes all queued commands into one buffer, writes and
/// fsyncs it once, and runs the callbacks in order. Commands that arrive during the fsync form the next batch. There is
/// no timer.
///
/// **Sync markers.** Each batch starts with a record of the rolling CRC, which etcd's tools accept anywhere. A batch is
/// written only after the previous one is fsynced, so this marker proves that everything before it was durable. An
/// unreadable record before a marker is therefore corruption, not a torn write, and must not be discarded (see
/// `recovery`). When the queue is empty, the next marker is written immediately, without an fsync, to protect the last
/// batch too. A power loss may drop that marker, so recovery writes it again.
pub struct Writer {
    /// Keeps other processes from opening the WAL.
    pub(super) _lock: Option<std::fs::File>,
    pub(super) shared: Arc<Shared>,
    pub(super) options: Options,
    pub(super) dir: PathBuf,
    pub(super) metadata: Metadata,
    pub(super) pipeline: SegmentPipeline,
    pub(super) active: ActiveSegment,
    /// The newest full segments, oldest first. Their summaries aren't written yet.
    pub(super) summaries: VecDeque<(PathBuf, Summary)>,
    pub(super) encoder: Encoder,
    /// Encoded records that aren't written yet. Reused for each batch.
    pub(super) buffer: Vec<u8>,
    pub(super) sampler: SeekPointSampler,
    /// File offsets of entries in the current batch, added to the WAL's sparse index once the batch is durable.
    pub(super) seek_points: Vec<SeekPoint>,
    /// The last hard state written.
    pub(super) state: Option<HardState>,
    /// Index of the entry written last, or of the snapshot to which the WAL was reset.
    pub(super) last_index: u64,
    /// Sequence number of the last durable append.
    pub(super) durable_seq: u64,
    /// Whether the last record is a sync marker: a CRC record that proves all earlier records durable.
    pub(super) sealed: bool,
    pub(super) synced: SyncWatermark,
    /// Sequence number of the segment that contains the snapshot marker written by the last purge.
    pub(super) purge_sequence: u64,
    /// The purges within the last [`Options::purge_delay`], oldest first.
    pub(super) purges: VecDeque<Purge>,
    /// Whether a batch has interrupted the removal of purged segments.
    pub(super) is_removing: bool,
}

/// The segment that is being written.
pub(super) struct ActiveSegment {
    pub(super) name: SegmentName,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    /// Offset of the next write.
    pub(super) offset: u64,
    /// Whether the segment has records besides its header.
    pub(super) has_records: bool,
    pub(super) highest_index: u64,
    pub(super) summary: Summary,
}

impl ActiveSegment {
    /// Returns the offset of the next write.
    fn wal_offset(&self) -> WalOffset {
        WalOffset { sequence: self.name.sequence, offset: self.offset }
    }
}

/// Durable entries stay cached for one to two of these intervals, unless newer entries evict them first.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum buffer capacity retained between batches.
const MAX_RETAINED_BUFFER_BYTES: usize = 4 << 20;

/// Size of a CRC record's frame. It stays free at the end of a segment, for the sync marker after the last batch.
const SYNC_MARKER_BYTES: usize = 16;

/// A segment is zeroed ahead of small writes in chunks of this size.
const PREZERO_CHUNK_BYTES: u64 = 64 << 10;

/// Larger writes fill a chunk in too few fsyncs to pay for writing it twice.
const SMALL_WRITE_BYTES_MAX: u64 = PREZERO_CHUNK_BYTES / 8;

/// Result of [`Writer::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A batch was written.
    Wrote,
    /// Nothing was queued.
    Idle,
    /// The WAL is closed or has failed, and writes nothing more.
    Stopped,
}

impl Writer {
    /// Starts preallocating segments on another thread.
    pub(super) fn start_preallocating(&mut self) {
        self.pipeline.start();
    }

    /// Writes batches until the WAL is closed or fails.
    pub(super) fn run(mut self) {
        let guard = PoisonOnUnwind { shared: self.shared.clone(), path: self.dir.clone() };
        let mut last_eviction = Instant::now();
        loop {
            match self.step() {
                Step::Wrote => {}
                Step::Idle => self.wait(),
                Step::Stopped => break,
            }
            let is_eviction_due = last_eviction.elapsed() >= EVICTION_INTERVAL;
            if is_eviction_due {
                self.evict_old();
                last_eviction = Instant::now();
            }
            if (is_eviction_due || self.is_removing)
                && let Err(failure) = self.finish_purges(self.options.purge_delay)
            {
                fail(&self.shared, failure, VecDeque::new());
            }
        }
        self.pipeline.stop();
        std::mem::forget(guard);
    }

    /// Records after recovery that the whole WAL is durable. `size` is the size of the active segment.
    pub(super) fn finish_recovery(&mut self, size: u64) -> Result<(), WriteFailure> {
        self.synced.record_new_segment(self.active.wal_offset());
        self.write_summaries();
        // Recovery has read the unused space, so readahead has cached it in large folios. Each small write and fsync
        // would visit every block of such a folio.
        self.active.file.evict_from(self.active.offset);
        // Append a sync marker, the record that proves all earlier records durable. Skip it if the segment file would
        // have to grow, as after an oversized entry, so that a full disk can't prevent startup.
        if self.active.offset + SYNC_MARKER_BYTES as u64 <= size { self.seal() } else { Ok(()) }
    }

    /// Waits for commands, or until the next cache eviction is due.
    fn wait(&self) {
        let mut state = self.shared.state.lock();
        let is_idle = |state: &mut State| state.queue.is_empty() && !state.closed && state.failure.is_none();
        self.shared.not_empty.wait_while_for(&mut state, is_idle, EVICTION_INTERVAL);
    }

    /// Evicts cached entries that were already durable at the previous call. Later reads of them go to disk.
    fn evict_old(&mut self) {
        let old = self.shared.state.lock().tail.evict_old(self.durable_seq);
        // Free the entries outside the lock.
        drop(old);
        self.buffer.shrink_to_fit();
    }

    /// Returns whether commands are queued.
    pub fn has_work(&self) -> bool {
        !self.shared.state.lock().queue.is_empty()
    }

    /// Returns the size of the entries that the WAL has in memory.
    pub fn memory_bytes(&self) -> usize {
        self.shared.state.lock().tail.bytes()
    }

    /// Writes all queued commands as one batch and calls their callbacks. Returns at once if the queue is empty.
    pub fn step(&mut self) -> Step {
        let (batch, commit) = {
            let mut state = self.shared.state.lock();
            if state.failure.is_some() {
                return Step::Stopped;
            }
            if state.queue.is_empty() {
                return if state.closed { Step::Stopped } else { Step::Idle };
            }
            state.queued_bytes = 0;
            // Take the queue and the commit index under one lock, so that all committed entries are in this batch or
            // already written. A commit index read later could cover an unwritten entry. If the disk still had a
            // truncated entry at that index, recovery would treat the wrong entry as committed.
            (std::mem::take(&mut state.queue), state.hard_state.map_or(0, |state| state.commit))
        };
        self.shared.not_full.notify_waiters();

        match self.persist(&batch, commit) {
            Ok(()) => self.finish(batch).unwrap_or_else(|failure| {
                fail(&self.shared, failure, VecDeque::new());
                Step::Stopped
            }),
            Err(failure) => {
                fail(&self.shared, failure, batch);
                Step::Stopped
            }
        }
    }

    /// Writes and fsyncs a batch.
    fn persist(&mut self, batch: &VecDeque<Command>, commit: u64) -> Result<(), WriteFailure> {
        if !self.sealed {
            self.put_sync_marker();
        }
        for command in batch {
            match command {
                Command::Append { entries, .. } => {
                    for entry in entries {
                        self.put_entry(entry)?;
                    }
                }
                Command::State { state, .. } => {
                    debug_assert!(self.state.is_none_or(|last| last.term <= state.term && last.commit <= state.commit));
                    self.state = Some(*state);
                    self.put(&Record::State(*state))?;
                }
                Command::Purge { position, reset, .. } => {
                    let conf_state = reset.then(reset_conf_state);
                    let snapshot = Snapshot { index: position.index, term: position.term, conf_state };
                    self.put(&Record::Snapshot(snapshot))?;
                    self.active.summary.changes.push(Change::Snapshot { position: *position, resets: *reset });
                    self.purge_sequence = self.active.name.sequence;
                    if *reset {
                        self.last_index = position.index;
                        self.sampler.reset();
                    }
                }
                Command::Close { .. } => {}
            }
        }
        if let Some(state) = self.state.filter(|state| state.commit < commit) {
            let state = HardState { commit, ..state };
            self.state = Some(state);
            self.put(&Record::State(state))?;
        }
        self.write()?;
        // If there is no space for the next segment, the last quarter of this one is reserved for deletes and
        // compactions.
        self.options.disk_full_gate.set_segment_almost_full(self.active.offset > self.options.segment_bytes / 4 * 3);
        self.sync()
    }

    /// Updates the readers' state after a batch has become durable, and then calls the callbacks.
    fn finish(&mut self, batch: VecDeque<Command>) -> Result<Step, WriteFailure> {
        let durable_seq = batch.iter().rev().find_map(|command| match command {
            Command::Append { append_seq, .. } => Some(*append_seq),
            _ => None,
        });
        let purged = batch.iter().rev().find_map(|command| match command {
            Command::Purge { position, .. } => Some(position.index),
            _ => None,
        });
        let mut closing = false;
        {
            let mut state = self.shared.state.lock();
            for seek_point in self.seek_points.drain(..) {
                state.catalog.push_seek_point(seek_point);
            }
            state.catalog.raise_highest_index(self.active.name.sequence, self.active.highest_index);
            debug_assert!(durable_seq.is_none_or(|seq| seq > self.durable_seq), "appends become durable in order");
            self.durable_seq = durable_seq.unwrap_or(self.durable_seq);
            // Entries of this batch may have been truncated meanwhile, and replaced by entries that aren't written yet.
            let volatile = state.tail.first_unsynced(self.durable_seq);
            let last_valid = volatile.map_or(state.last.index, |first| first.saturating_sub(1));
            let awaits_reset = state.queue.iter().any(|command| matches!(command, Command::Purge { reset: true, .. }));
            state.durable_index = if awaits_reset { 0 } else { self.last_index.min(last_valid) };
            state.tail.shrink(self.durable_seq);
            debug_assert!(state.durable_index <= state.last.index, "truncated entries aren't durable");
        }
        for command in batch {
            closing |= matches!(command, Command::Close { .. });
            if !closing {
                command.into_callback()(Ok(()));
                continue;
            }
            // On close, write and fsync a final sync marker. This record proves to recovery that the last batch was
            // durable, so that corruption in it isn't mistaken for a torn write.
            let sealed = self.seal().and_then(|()| self.sync());
            self.pipeline.stop();
            command.into_callback()(sealed.as_ref().map_err(WriteFailure::to_io).copied());
            if let Err(failure) = sealed {
                fail(&self.shared, failure, VecDeque::new());
            }
        }
        if closing {
            self.finish_purges(Duration::ZERO)?;
            return Ok(Step::Stopped);
        }
        if let Some(index) = purged {
            self.schedule_purge(index)?;
        }
        if !self.has_work() {
            self.seal()?;
        }
        Ok(Step::Wrote)
    }

    fn put_entry(&mut self, entry: &Entry) -> Result<(), WriteFailure> {
        self.cut_if_full(entry.data.len())?;
        let index = entry.position.index;
        debug_assert!(index <= self.last_index + 1, "replay would find a gap before entry {index}");
        let offset = self.active.offset + self.buffer.len() as u64;
        let seek_point = self.sampler.entry(index, self.active.name.sequence, offset, self.encoder.crc());
        self.seek_points.extend(seek_point);
        self.active.summary.add_entry(entry.position, seek_point);
        self.encoder.append_entry(&entry.to_record(), &mut self.buffer);
        self.last_index = index;
        self.active.highest_index = self.active.highest_index.max(index);
        self.sealed = false;
        Ok(())
    }

    /// Encodes a hard state or a snapshot marker. Both fit into the overhead of a frame.
    fn put(&mut self, record: &Record) -> Result<(), WriteFailure> {
        self.cut_if_full(0)?;
        self.encoder.append(record, &mut self.buffer);
        self.sealed = false;
        Ok(())
    }

    fn put_sync_marker(&mut self) {
        self.encoder.append(&Record::Crc(self.encoder.crc()), &mut self.buffer);
        self.sealed = true;
    }

    /// Rotates to a new segment if the record doesn't fit into this one. A record that is larger than a whole segment
    /// gets its own segment, which grows.
    fn cut_if_full(&mut self, data_bytes: usize) -> Result<(), WriteFailure> {
        let end =
            self.active.offset + (self.buffer.len() + data_bytes + FRAME_OVERHEAD_BYTES_MAX + SYNC_MARKER_BYTES) as u64;
        if end > self.options.segment_bytes && self.active.has_records {
            self.cut()?;
        }
        self.active.has_records = true;
        Ok(())
    }

    /// Fsyncs the active segment and rotates to the next one, like etcd's `cut`.
    fn cut(&mut self) -> Result<(), WriteFailure> {
        self.write()?;
        self.sync()?;
        let name = SegmentName { sequence: self.active.name.sequence + 1, first_index: self.last_index + 1 };
        let temp = self.next_segment()?;
        let summary =
            Summary { end: (self.active.offset, self.encoder.crc()), ..std::mem::take(&mut self.active.summary) };
        self.summaries.push_back((self.active.path.clone(), summary));
        let header = segment::header(&mut self.encoder, self.metadata, self.state);
        let started = Instant::now();
        let (path, file) = temp.publish(&*self.options.disk, &self.dir, name, &header)?;
        self.options.observer.on_write(header.len(), started.elapsed());
        tracing::info!(path = %path.display(), note = "rotated to a new WAL segment", "created a new WAL segment");

        let mut state = self.shared.state.lock();
        state.catalog.raise_highest_index(self.active.name.sequence, self.active.highest_index);
        self.active = ActiveSegment {
            name,
            path,
            file,
            offset: header.len() as u64,
            has_records: false,
            highest_index: self.last_index,
            summary: Summary::default(),
        };
        let ActiveSegment { name, path, file, highest_index, .. } = &self.active;
        state.catalog.push_segment(Segment {
            name: *name,
            path: path.clone(),
            file: file.clone(),
            highest_index: *highest_index,
        });
        drop(state);
        self.shared.rotated.notify_one();
        self.synced.record_new_segment(self.active.wal_offset());
        self.write_summaries();
        self.put_sync_marker();
        Ok(())
    }

    /// Writes the summaries of the segments that the next recovery needn't read.
    fn write_summaries(&mut self) {
        let verified = self.options.verified_segments.filter(|_| !self.shared.has_failed_read.load(Ordering::Relaxed));
        let Some(verified) = verified else { return self.summaries.clear() };
        for (segment, summary) in self.summaries.drain(..self.summaries.len().saturating_sub(verified)) {
            summary.write(&*self.options.disk, &segment);
        }
    }

    /// Returns the next preallocated segment. On a full disk, waits and retries, which is safe because no write has
    /// failed.
    fn next_segment(&mut self) -> Result<TempSegment, WriteFailure> {
        let gate = self.options.disk_full_gate.clone();
        loop {
            match self.pipeline.take() {
                Err(failure) if failure.is_out_of_space() && gate.wait() => {
                    self.finish_purges(Duration::ZERO)?;
                    if !gate.is_wal_blocked() {
                        tracing::error!(error = %failure, "no space for the WAL: writes are paused until disk space is freed");
                        gate.set_wal_blocked(true);
                    }
                }
                result => {
                    gate.set_wal_blocked(false);
                    return result;
                }
            }
        }
    }

    fn write(&mut self) -> Result<(), WriteFailure> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let ActiveSegment { file, path, offset, .. } = &mut self.active;
        file.write_all_at(&self.buffer, *offset).map_err(|source| WriteFailure::new("write", path, source))?;
        if let Some(range) = range_to_prezero(*offset, self.buffer.len() as u64)
            && let Err(error) = file.prezero(range)
        {
            // The space reads as zeros either way.
            tracing::debug!(path = %path.display(), %error, "cannot zero the WAL's preallocated space");
        }
        *offset += self.buffer.len() as u64;
        self.options.observer.on_write(self.buffer.len(), started.elapsed());
        self.buffer.clear();
        self.buffer.shrink_to(MAX_RETAINED_BUFFER_BYTES);
        Ok(())
    }

    fn sync(&self) -> Result<(), WriteFailure> {
        debug_assert!(self.buffer.is_empty(), "an fsync covers every encoded record");
        self.options.observer.on_fsync_start();
        let started = Instant::now();
        let result = self.active.file.sync_data();
        self.options.observer.on_fsync(started.elapsed());
        result.map_err(|source| WriteFailure::new("sync", &self.active.path, source))?;
        self.synced.record(self.active.wal_offset());
        Ok(())
    }

    /// Writes a sync marker, a CRC record that tells recovery that all earlier records were fsynced.
    fn seal(&mut self) -> Result<(), WriteFailure> {
        if !self.sealed {
            self.put_sync_marker();
            self.write()?;
        }
        Ok(())
    }
}

/// Returns the rest of the chunk, if a small write of `bytes` at `offset` is the first in that chunk.
///
/// `fallocate` leaves extents unwritten, so the first fsync of each block also commits the file system's journal.
/// Zeroing makes that one commit per chunk.
fn range_to_prezero(offset: u64, bytes: u64) -> Option<Range<u64>> {
    let (chunk, end) = (offset.next_multiple_of(PREZERO_CHUNK_BYTES), offset + bytes);
    (bytes <= SMALL_WRITE_BYTES_MAX && chunk < end).then_some(end..chunk + PREZERO_CHUNK_BYTES)
}

/// Poisons the WAL after a failure. The batch and all queued commands fail, in order, and no more are accepted.
fn fail(shared: &Shared, failure: WriteFailure, batch: VecDeque<Command>) {
    mark!("wal: write or fsync fails");
    tracing::error!(error = %failure, source = ?std::error::Error::source(&failure), "the write-ahead log has failed");
    let queued = {
        let mut state = shared.state.lock();
        state.failure = Some(failure.clone());
        state.queued_bytes = 0;
        std::mem::take(&mut state.queue)
    };
    shared.failure.send_replace(Some(failure.clone()));
    shared.not_full.notify_waiters();
    for command in batch.into_iter().chain(queued) {
        command.into_callback()(Err(failure.to_io()));
    }
}

/// Guard that poisons the WAL if its thread panics, for example in a callback. Otherwise callers would wait forever.
struct PoisonOnUnwind {
    shared: Arc<Shared>,
    path: PathBuf,
}

impl Drop for PoisonOnUnwind {
    fn drop(&mut self) {
        let source = std::io::Error::other("its thread has panicked");
        fail(&self.shared, WriteFailure::new("write", &self.path, source), VecDeque::new());
    }
}

#[cfg(test)]
mod tests {
    use quorate_format::position::Position;

    use super::*;
    use crate::disk::{Disk, MemoryDisk, RealDisk};
    use crate::{EntryKind, Wal};

    /// Returns an empty WAL with its writer, and entries for it.
    fn open(tail_bytes: usize, count: u64) -> (Wal, Writer, Vec<Entry>) {
        let (disk, dir) = (MemoryDisk::default(), PathBuf::from("/member/wal"));
        disk.create_dir("/member".as_ref()).unwrap();
        let options = Options { segment_bytes: 1 << 20, tail_bytes, disk: Arc::new(disk), ..Options::default() };
        Wal::write_new(&dir, Metadata { node_id: 1, cluster_id: 2 }, &[], &options).unwrap();
        let (wal, _, writer) = Wal::open_without_thread(&dir, options).unwrap();
        let entry =
            |index| Entry { kind: EntryKind::Normal, position: Position::new(1, index), data: "v".repeat(100).into() };
        (wal, writer, (1..=count).map(entry).collect())
    }

    #[test]
    fn only_small_write_that_enters_chunk_prezeroes_it() {
        const CHUNK: u64 = PREZERO_CHUNK_BYTES;
        assert_eq!(range_to_prezero(CHUNK - 8, 8), None);
        assert_eq!(range_to_prezero(CHUNK - 8, 16), Some(CHUNK + 8..2 * CHUNK));
        assert_eq!(range_to_prezero(CHUNK, 8), Some(CHUNK + 8..2 * CHUNK));
        assert_eq!(range_to_prezero(CHUNK + 8, 8), None);
        assert_eq!(range_to_prezero(CHUNK, SMALL_WRITE_BYTES_MAX + 8), None);
    }

    #[test]
    fn prezeroing_keeps_content_and_size() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), RealDisk::default());
        let path = dir.path().join("segment");
        let file = disk.write(&path, &[1; 5000]).unwrap();
        file.allocate(20_000).unwrap();
        let before = disk.read(&path).unwrap();
        file.prezero(range_to_prezero(0, 5000).unwrap()).unwrap();
        assert_eq!(disk.read(&path).unwrap(), before);
    }

    #[tokio::test]
    async fn purged_segments_are_removed_after_delay() {
        let (wal, mut writer, entries) = open(1000, 10_000);
        writer.options.purge_delay = Duration::MAX;
        wal.append(entries, drop).await.unwrap();
        wal.purge_through(wal.last(), drop).await.unwrap();
        writer.step();
        assert_eq!(writer.shared.state.lock().catalog.segment_count(), 2);
        writer.finish_purges(Duration::ZERO).unwrap();
        assert_eq!(writer.shared.state.lock().catalog.segment_count(), 1);
    }

    #[tokio::test]
    async fn queued_write_waits_for_one_delayed_removal_at_most() {
        let (wal, mut writer, mut entries) = open(1000, 40_000);
        let (last, delay) = (entries.split_off(39_999), Duration::from_nanos(1));
        writer.options.purge_delay = Duration::MAX;
        wal.append(entries, drop).await.unwrap();
        wal.purge_through(wal.last(), drop).await.unwrap();
        writer.step();
        let segments = |writer: &Writer| writer.shared.state.lock().catalog.segment_count();
        let before = segments(&writer);
        assert!(before > 3);

        wal.append(last, drop).await.unwrap();
        writer.finish_purges(delay).unwrap();
        assert_eq!((segments(&writer), writer.is_removing), (before - 1, true));
        writer.step();
        writer.finish_purges(delay).unwrap();
        assert_eq!((segments(&writer), writer.is_removing), (1, false));
    }

    #[tokio::test]
    async fn purge_index_frees_whole_segments() {
        let (wal, mut writer, entries) = open(1000, 40_000);
        wal.append(entries, drop).await.unwrap();
        writer.step();
        let index = wal.purge_index(1, u64::MAX);
        assert_eq!(wal.purge_index(1, index - 1), wal.purge_index(2, u64::MAX));
        assert_eq!(wal.purge_index(100, u64::MAX), 0);
        wal.purge_through(Position::new(wal.last().term, index), drop).await.unwrap();
        writer.step();
        assert_eq!(writer.shared.state.lock().catalog.segment_count(), 2);
    }

    #[tokio::test]
    async fn cache_limit_evicts_only_durable_entries() {
        let (wal, mut writer, entries) = open(1000, 100);
        wal.append(entries[..50].to_vec(), drop).await.unwrap();
        assert_eq!(writer.shared.state.lock().tail.first_index(), Some(1));
        writer.step();
        assert_eq!(writer.shared.state.lock().tail.first_index(), Some(46));
        wal.append(entries[50..].to_vec(), drop).await.unwrap();
        assert_eq!(wal.read(1..u64::MAX, usize::MAX).unwrap(), entries);
    }

    #[tokio::test]
    async fn cached_entry_survives_one_periodic_eviction_but_not_two() {
        let (wal, mut writer, entries) = open(1 << 20, 10);
        wal.append(entries[..5].to_vec(), drop).await.unwrap();
        writer.step();
        writer.evict_old();
        assert!(wal.is_cached(1));
        wal.append(entries[5..9].to_vec(), drop).await.unwrap();
        writer.step();
        wal.append(entries[9..].to_vec(), drop).await.unwrap();
        writer.evict_old();
        assert!(wal.is_cached(6) && !wal.is_cached(5));
        assert_eq!(wal.read_cached(5..8, usize::MAX), None);
        assert_eq!(wal.read_cached(6..8, usize::MAX), Some(wal.read(6..8, usize::MAX).unwrap()));
        writer.evict_old();
        assert!(wal.is_cached(10) && !wal.is_cached(9));
        assert_eq!(wal.read(1..u64::MAX, usize::MAX).unwrap(), entries);
    }

    #[tokio::test]
    async fn nothing_is_durable_until_conflicting_snapshot_is_synced() {
        let (wal, mut writer, entries) = open(1 << 20, 15);
        wal.append(entries, drop).await.unwrap();
        writer.step();
        wal.purge_through(Position::new(99, 10), drop).await.unwrap();
        assert_eq!(wal.durable_index(), 0);
        writer.finish(VecDeque::new()).unwrap();
        assert_eq!(wal.durable_index(), 0, "an earlier batch has finished");
        writer.step();
        assert_eq!(wal.durable_index(), 10);
    }
}
