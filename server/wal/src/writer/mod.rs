//! The WAL writer thread: group commit, segment rotation and purging.

pub(crate) mod create;
pub(crate) mod receipt;
pub(crate) mod segment;
pub(crate) mod spare;
pub(crate) mod synced;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_format::wal::{Encoder, FRAME_OVERHEAD_BYTES_MAX, Record, SegmentName, Snapshot};
use segment::Blank;
use spare::Spare;
use synced::{Place, Synced};

use super::catalog::{Mark, Marking, Segment};
use super::disk::File;
use super::entry::{Entry, HardState, Metadata};
use super::error::Failure;
use super::options::Options;
use super::recovery::replay::reset_mark;
use super::shared::{Command, Shared, State};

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
    pub(super) spare: Spare,
    pub(super) active: Active,
    pub(super) encoder: Encoder,
    /// Encoded records that aren't written yet. Reused for each batch.
    pub(super) buffer: Vec<u8>,
    pub(super) marking: Marking,
    /// Seek points of the current batch, added to the catalog once it is durable.
    pub(super) marks: Vec<Mark>,
    /// The last hard state written.
    pub(super) state: Option<HardState>,
    /// Index of the entry written last, or of the snapshot to which the WAL was reset.
    pub(super) last_index: u64,
    /// Sequence number of the last durable append.
    pub(super) durable_ticket: u64,
    /// Whether the last record is a sync marker.
    pub(super) sealed: bool,
    pub(super) synced: Synced,
    /// Number of the segment that contains the marker of the last purge.
    pub(super) purge_sequence: u64,
}

/// The segment that is being written.
pub(super) struct Active {
    pub(super) name: SegmentName,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    /// Offset of the next write.
    pub(super) offset: u64,
    /// Whether the segment has records besides its header.
    pub(super) begun: bool,
    pub(super) highest_index: u64,
}

impl Active {
    /// Returns the offset of the next write.
    fn place(&self) -> Place {
        Place { sequence: self.name.sequence, offset: self.offset }
    }
}

/// Durable entries stay cached for one to two of these intervals, unless newer entries evict them first.
const MEMORY_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum buffer capacity retained between batches.
const BUFFER_KEPT_BYTES: usize = 4 << 20;

/// Size of a CRC record's frame. It stays free at the end of a segment, for the sync marker after the last batch.
const SYNC_MARK_BYTES: usize = 16;

/// Result of [`Writer::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A batch was written.
    Wrote,
    /// Nothing was queued.
    Idle,
    /// The WAL is closed or has failed, and writes nothing more.
    Ended,
}

impl Writer {
    /// Starts preallocating segments on another thread.
    pub(super) fn prepare_ahead(&mut self) {
        self.spare.start();
    }

    /// Writes batches until the WAL is closed or fails.
    pub(super) fn run(mut self) {
        let guard = PoisonOnUnwind { shared: self.shared.clone(), path: self.dir.clone() };
        let mut freed = Instant::now();
        loop {
            match self.step() {
                Step::Wrote => {}
                Step::Idle => self.wait(),
                Step::Ended => break,
            }
            if freed.elapsed() >= MEMORY_INTERVAL {
                self.free_old();
                freed = Instant::now();
            }
        }
        self.spare.stop();
        std::mem::forget(guard);
    }

    /// Records after recovery that the whole WAL is durable. `size` is the size of the active segment.
    pub(super) fn note_start(&mut self, size: u64) -> Result<(), Failure> {
        self.synced.note_segment(self.active.place());
        // After an oversized record, the marker would extend the file. Skip it then, so that a full disk can't prevent
        // startup.
        if self.active.offset + SYNC_MARK_BYTES as u64 <= size { self.seal() } else { Ok(()) }
    }

    /// Waits for commands, or until the next cache eviction is due.
    fn wait(&self) {
        let mut state = self.shared.state.lock();
        let is_idle = |state: &mut State| state.queue.is_empty() && !state.closed && state.failure.is_none();
        self.shared.work.wait_while_for(&mut state, is_idle, MEMORY_INTERVAL);
    }

    /// Evicts cached entries that were already durable at the previous call. Later reads of them go to disk.
    fn free_old(&mut self) {
        let old = self.shared.state.lock().tail.take_old(self.durable_ticket);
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
                return Step::Ended;
            }
            if state.queue.is_empty() {
                return if state.closed { Step::Ended } else { Step::Idle };
            }
            state.queued_bytes = 0;
            // Takes the queue and the commit index under one lock, so that the commit index refers to an entry in this batch or an
            // earlier one. A later commit index could refer to an entry that isn't written yet, while the disk still has a truncated
            // one at that index.
            (std::mem::take(&mut state.queue), state.hard_state.map_or(0, |state| state.commit))
        };
        self.shared.room.notify_waiters();

        match self.persist(&batch, commit) {
            Ok(()) => self.finish(batch),
            Err(failure) => {
                fail(&self.shared, failure, batch);
                Step::Ended
            }
        }
    }

    /// Writes and fsyncs a batch.
    fn persist(&mut self, batch: &VecDeque<Command>, commit: u64) -> Result<(), Failure> {
        if !self.sealed {
            self.put_sync_mark();
        }
        for command in batch {
            match command {
                Command::Append { entries, .. } => {
                    for entry in entries {
                        self.put_entry(entry)?;
                    }
                }
                Command::State { state, .. } => {
                    self.state = Some(*state);
                    self.put(&Record::State(*state))?;
                }
                Command::Snapshot { snapshot, .. } => self.put(&Record::Snapshot(snapshot.clone()))?,
                Command::Purge { position, reset, .. } => {
                    let conf_state = reset.then(reset_mark);
                    let snapshot = Snapshot { index: position.index, term: position.term, conf_state };
                    self.put(&Record::Snapshot(snapshot))?;
                    self.purge_sequence = self.active.name.sequence;
                    if *reset {
                        self.last_index = position.index;
                        self.marking.reset();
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
        self.options.patience.set_segment_almost_full(self.active.offset > self.options.segment_bytes / 4 * 3);
        self.sync()
    }

    /// Updates the readers' state after a batch has become durable, and then calls the callbacks.
    fn finish(&mut self, batch: VecDeque<Command>) -> Step {
        let durable_ticket = batch.iter().rev().find_map(|command| match command {
            Command::Append { ticket, .. } => Some(*ticket),
            _ => None,
        });
        let purged = batch.iter().rev().find_map(|command| match command {
            Command::Purge { position, .. } => Some(position.index),
            _ => None,
        });
        let mut closing = false;
        {
            let mut state = self.shared.state.lock();
            for mark in self.marks.drain(..) {
                state.catalog.push_mark(mark);
            }
            state.catalog.raise(self.active.name.sequence, self.active.highest_index);
            self.durable_ticket = durable_ticket.unwrap_or(self.durable_ticket);
            // Entries of this batch may have been truncated meanwhile, and replaced by entries that aren't written yet.
            let volatile = state.tail.first_volatile(self.durable_ticket);
            let kept = volatile.map_or(state.last.index, |first| first.saturating_sub(1));
            state.last_on_disk = self.last_index.min(kept);
            state.tail.shrink(self.durable_ticket);
        }
        for command in batch {
            closing |= matches!(command, Command::Close { .. });
            if !closing {
                command.into_done()(Ok(()));
                continue;
            }
            // Everything before the close is durable. Fsync a final sync marker to prove it.
            let sealed = self.seal().and_then(|()| self.sync());
            self.spare.stop();
            command.into_done()(sealed.as_ref().map_err(Failure::to_io).copied());
            if let Err(failure) = sealed {
                fail(&self.shared, failure, VecDeque::new());
            }
        }
        if closing {
            return Step::Ended;
        }
        if let Some(index) = purged {
            self.remove_segments(index);
        }
        let idle = self.shared.state.lock().queue.is_empty();
        if idle && let Err(failure) = self.seal() {
            fail(&self.shared, failure, VecDeque::new());
            return Step::Ended;
        }
        Step::Wrote
    }

    fn put_entry(&mut self, entry: &Entry) -> Result<(), Failure> {
        self.make_room(entry.data.len())?;
        let index = entry.position.index;
        let offset = self.active.offset + self.buffer.len() as u64;
        self.marks.extend(self.marking.entry(index, self.active.name.sequence, offset, self.encoder.crc()));
        self.encoder.append_entry(&entry.to_record(), &mut self.buffer);
        self.last_index = index;
        self.active.highest_index = self.active.highest_index.max(index);
        self.sealed = false;
        Ok(())
    }

    fn put(&mut self, record: &Record) -> Result<(), Failure> {
        let members = match record {
            Record::Snapshot(Snapshot { conf_state: Some(state), .. }) => {
                // Each ID takes at most 11 bytes.
                11 * (state.voters.len()
                    + state.learners.len()
                    + state.voters_outgoing.len()
                    + state.learners_next.len())
            }
            _ => 0,
        };
        self.make_room(members)?;
        self.encoder.append(record, &mut self.buffer);
        self.sealed = false;
        Ok(())
    }

    fn put_sync_mark(&mut self) {
        self.encoder.append(&Record::Crc(self.encoder.crc()), &mut self.buffer);
        self.sealed = true;
    }

    /// Rotates to a new segment if the record doesn't fit into this one. A record that is larger than a whole segment gets its own segment,
    /// which grows.
    fn make_room(&mut self, data_bytes: usize) -> Result<(), Failure> {
        let end =
            self.active.offset + (self.buffer.len() + data_bytes + FRAME_OVERHEAD_BYTES_MAX + SYNC_MARK_BYTES) as u64;
        if end > self.options.segment_bytes && self.active.begun {
            self.cut()?;
        }
        self.active.begun = true;
        Ok(())
    }

    /// Fsyncs the active segment and rotates to the next one, like etcd's `cut`.
    fn cut(&mut self) -> Result<(), Failure> {
        self.write()?;
        self.sync()?;
        let name = SegmentName { sequence: self.active.name.sequence + 1, first_index: self.last_index + 1 };
        let blank = self.next_blank()?;
        let head = segment::head(&mut self.encoder, self.metadata, self.state);
        let begun = Instant::now();
        let (path, file) = blank.publish(&*self.options.disk, &self.dir, name, &head)?;
        self.options.observer.written(head.len(), begun.elapsed());
        tracing::info!(path = %path.display(), note = "rotated to a new WAL segment", "created a new WAL segment");

        let mut state = self.shared.state.lock();
        state.catalog.raise(self.active.name.sequence, self.active.highest_index);
        self.active =
            Active { name, path, file, offset: head.len() as u64, begun: false, highest_index: self.last_index };
        let Active { name, path, file, highest_index, .. } = &self.active;
        state.catalog.push_segment(Segment {
            name: *name,
            path: path.clone(),
            file: file.clone(),
            highest_index: *highest_index,
        });
        drop(state);
        self.synced.note_segment(self.active.place());
        self.put_sync_mark();
        Ok(())
    }

    /// Returns the next preallocated segment. On a full disk, waits and retries, which is safe because no write has
    /// failed.
    fn next_blank(&mut self) -> Result<Blank, Failure> {
        let patience = &self.options.patience;
        loop {
            match self.spare.take() {
                Err(failure) if failure.is_out_of_space() && patience.wait() => {
                    if !patience.is_wal_blocked() {
                        tracing::error!(error = %failure, "no space for the WAL: writes are paused until disk space is freed");
                        patience.set_wal_blocked(true);
                    }
                }
                taken => {
                    patience.set_wal_blocked(false);
                    return taken;
                }
            }
        }
    }

    fn write(&mut self) -> Result<(), Failure> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let begun = Instant::now();
        let Active { file, path, offset, .. } = &mut self.active;
        file.write_all_at(&self.buffer, *offset).map_err(|source| Failure::new("write", path, source))?;
        *offset += self.buffer.len() as u64;
        self.options.observer.written(self.buffer.len(), begun.elapsed());
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_KEPT_BYTES);
        Ok(())
    }

    fn sync(&self) -> Result<(), Failure> {
        let began = Instant::now();
        let result = self.active.file.sync_data();
        self.options.observer.fsync(began.elapsed());
        result.map_err(|source| Failure::new("sync", &self.active.path, source))?;
        self.synced.note(self.active.place());
        Ok(())
    }

    /// Writes a sync marker after the fsynced records.
    fn seal(&mut self) -> Result<(), Failure> {
        if !self.sealed {
            self.put_sync_mark();
            self.write()?;
        }
        Ok(())
    }

    /// Removes the segments before the one with the last purge marker, if they have no entry after `index`. That marker is durable, so
    /// the WAL begins after `index`. If a segment can't be removed, the next purge tries again: it only takes space.
    fn remove_segments(&mut self, index: u64) {
        loop {
            let oldest = self
                .shared
                .state
                .lock()
                .catalog
                .oldest_below(index, self.purge_sequence)
                .map(|segment| segment.path.clone());
            let Some(path) = oldest else { return };
            // Fsync each removal before the next. Otherwise a crash could leave a gap between segments, and recovery
            // would fail.
            let disk = &self.options.disk;
            if let Err(error) = disk.remove_file(&path).and_then(|()| disk.sync_dir(&self.dir)) {
                tracing::warn!(path = %path.display(), %error, "cannot remove a purged WAL segment");
                return;
            }
            let mut state = self.shared.state.lock();
            state.catalog.remove_oldest();
            state.is_complete = false;
            tracing::info!(path = %path.display(), left = state.catalog.segment_count(), "removed a purged WAL segment");
        }
    }
}

/// Poisons the WAL after a failure. The batch and all queued commands fail, in order, and no more are accepted.
fn fail(shared: &Shared, failure: Failure, batch: VecDeque<Command>) {
    tracing::error!(error = %failure, source = ?std::error::Error::source(&failure), "the write-ahead log has failed");
    let queued = {
        let mut state = shared.state.lock();
        state.failure = Some(failure.clone());
        state.queued_bytes = 0;
        std::mem::take(&mut state.queue)
    };
    shared.failure.send_replace(Some(failure.clone()));
    shared.room.notify_waiters();
    for command in batch.into_iter().chain(queued) {
        command.into_done()(Err(failure.to_io()));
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
        fail(&self.shared, Failure::new("write", &self.path, source), VecDeque::new());
    }
}

#[cfg(test)]
mod tests {
    use quorate_format::position::Position;

    use super::*;
    use crate::disk::{Disk, MemoryDisk};
    use crate::{EntryKind, Wal};

    /// Returns an empty WAL with its writer, and entries for it.
    fn open(tail_bytes: usize, count: u64) -> (Wal, Writer, Vec<Entry>) {
        let (disk, dir) = (MemoryDisk::default(), PathBuf::from("/member/wal"));
        disk.create_dir("/member".as_ref()).unwrap();
        let options = Options { segment_bytes: 1 << 20, tail_bytes, disk: Arc::new(disk), ..Options::default() };
        Wal::write_new(&dir, Metadata { node_id: 1, cluster_id: 2 }, &[], &options).unwrap();
        let (wal, _, writer) = Wal::open_by_hand(&dir, options).unwrap();
        let entry =
            |index| Entry { kind: EntryKind::Normal, position: Position::new(1, index), data: "v".repeat(100).into() };
        (wal, writer, (1..=count).map(entry).collect())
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
    async fn durable_entry_is_evicted_on_second_sweep() {
        let (wal, mut writer, entries) = open(1 << 20, 10);
        wal.append(entries[..5].to_vec(), drop).await.unwrap();
        writer.step();
        writer.free_old();
        assert!(wal.is_recent(1));
        wal.append(entries[5..9].to_vec(), drop).await.unwrap();
        writer.step();
        wal.append(entries[9..].to_vec(), drop).await.unwrap();
        writer.free_old();
        assert!(wal.is_recent(6) && !wal.is_recent(5));
        writer.free_old();
        assert!(wal.is_recent(10) && !wal.is_recent(9));
        assert_eq!(wal.read(1..u64::MAX, usize::MAX).unwrap(), entries);
    }
}
