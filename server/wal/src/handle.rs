//! The WAL's public handle.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use quorate_format::position::Position;
use tokio::sync::{oneshot, watch};

use super::entry::{Entry, EntryKind, HardState, Metadata};
use super::error::{Error, WriteFailure};
use super::options::Options;
use super::read;
use super::recovery::salvage::{self, SalvagePreview};
use super::recovery::{self, Recovered};
use super::shared::{Command, Shared};
use super::writer::{Writer, create};

/// A handle to the WAL and to the thread that writes it. Clones share the same WAL.
///
/// Commands ([`append`](Self::append), [`save_state`](Self::save_state), [`purge_through`](Self::purge_through)) return
/// once they are queued. Readers see their changes from then on. The writer thread calls `done` when the command is
/// durable, in the order of the commands. `done` must be quick and must not block. If a command returns an error, it
/// wasn't queued, and its `done` is dropped without a call. If the queue is full, a command waits (backpressure).
/// Dropping its future while it waits cancels it.
///
/// A failed write or fsync makes all further commands fail, see [`failed`](Self::failed).
#[derive(Clone)]
pub struct Wal {
    owner: Arc<Owner>,
}

struct Owner {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Wal {
    /// Returns whether the directory holds a WAL. False if the directory doesn't exist.
    pub fn exists(dir: &Path, options: &Options) -> Result<bool, Error> {
        create::exists(&*options.disk, dir)
    }

    /// Removes a WAL that isn't needed any more.
    pub fn remove(dir: &Path, options: &Options) -> Result<(), Error> {
        create::remove(&*options.disk, dir)
    }

    /// Rebuilds a corrupt, truncated or missing WAL from its readable entries after `start`, the store's applied
    /// position. The old segments are moved to a subdirectory. Returns false if neither the store nor the WAL has any
    /// entry, and [`Error::Purged`] if there is a gap between `start` and the WAL.
    pub fn salvage(dir: &Path, owner: Metadata, start: Position, options: &Options) -> Result<bool, Error> {
        salvage::salvage(dir, owner, start, options)
    }

    /// Returns whether [`salvage`](Self::salvage) has ever replaced the segments in this directory.
    pub fn was_salvaged(dir: &Path, options: &Options) -> bool {
        options.disk.exists(&dir.join(salvage::QUARANTINE_DIR))
    }

    /// Returns what [`salvage`](Self::salvage) would recover, as a dry run.
    pub fn preview_salvage(
        dir: &Path,
        owner: Metadata,
        start: Position,
        options: &Options,
    ) -> Result<SalvagePreview, Error> {
        salvage::preview(dir, owner, start, options)
    }

    /// Returns the member that a WAL belongs to, even if the WAL is corrupt. `None` if that can't be read.
    pub fn owner(dir: &Path, options: &Options) -> Option<Metadata> {
        salvage::owner(dir, options)
    }

    /// Creates an empty WAL atomically. The directory may exist, and may be a mount point, but must not contain a WAL.
    pub fn create(dir: &Path, metadata: Metadata, options: Options) -> Result<Self, Error> {
        Self::create_with(dir, metadata, &[], options)
    }

    /// Like [`create`](Self::create), but with `first` as the initial entries.
    pub fn create_with(dir: &Path, metadata: Metadata, first: &[Entry], options: Options) -> Result<Self, Error> {
        Self::write_new(dir, metadata, first, &options)?;
        Self::open(dir, options).map(|(wal, _)| wal)
    }

    /// Creates a WAL as [`create_with`](Self::create_with) does, but doesn't open it.
    pub fn write_new(dir: &Path, metadata: Metadata, first: &[Entry], options: &Options) -> Result<(), Error> {
        create::create_with(dir, metadata, first, options)
    }

    /// Like [`write_new`](Self::write_new), but creates an empty WAL that starts after `start`, the applied position of
    /// an existing store.
    pub fn write_after(dir: &Path, metadata: Metadata, start: Position, options: &Options) -> Result<(), Error> {
        create::create_after(dir, metadata, start, options)
    }

    /// Replays the WAL, verifies it as far as [`Options::verified_segments`] says, and starts the writer thread.
    ///
    /// Discards a torn write at the end. Returns an error for any other corruption.
    pub fn open(dir: &Path, options: Options) -> Result<(Self, Recovered), Error> {
        let (wal, recovered, mut writer) = Self::open_without_thread(dir, options)?;
        writer.start_preallocating();
        let thread = thread::Builder::new()
            .name("wal".to_owned())
            .spawn(move || writer.run())
            .map_err(Error::io("start the thread of", dir))?;
        *wal.owner.thread.lock() = Some(thread);
        Ok((wal, recovered))
    }

    /// Like [`open`](Self::open), but without a writer thread: a test or simulation calls [`Writer::step`] itself.
    pub fn open_without_thread(dir: &Path, options: Options) -> Result<(Self, Recovered, Writer), Error> {
        let (recovered, shared, writer) = recovery::open(dir, &options)?;
        Ok((Self { owner: Arc::new(Owner { shared, thread: Mutex::new(None) }) }, recovered, writer))
    }

    /// Appends entries, which must directly follow the last one. They can be read as soon as this returns.
    pub async fn append(
        &self,
        entries: Vec<Entry>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> Result<(), Error> {
        self.shared()
            .enqueue(|state| {
                let mut last = state.last;
                for entry in &entries {
                    let found = entry.position;
                    if found.index != last.index + 1 {
                        return Err(Error::NotConsecutive { last, found });
                    }
                    if found.term < last.term {
                        return Err(Error::TermRegressed { last, found });
                    }
                    // Reject an empty configuration change, because it has the same encoding as a hard state. The
                    // checksum doesn't cover a record's type, so replay couldn't detect a flipped bit that turns one
                    // into the other.
                    if entry.kind != EntryKind::Normal && entry.data.is_empty() {
                        return Err(Error::EmptyConfChange(found));
                    }
                    last = found;
                }
                state.append_seq += 1;
                let append_seq = state.append_seq;
                for entry in &entries {
                    state.terms.push(entry.position);
                    state.tail.push(entry.clone(), append_seq);
                }
                state.last = last;
                Ok(Command::Append { entries, append_seq, done: Box::new(done) })
            })
            .await
    }

    /// Saves the hard state. Its commit index is capped at the last entry, and never decreases.
    pub async fn save_state(
        &self,
        state: HardState,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> Result<(), Error> {
        self.shared()
            .enqueue(|shared| {
                let before = shared.hard_state.unwrap_or_default();
                if state.term < before.term || state.term == 0 {
                    return Err(Error::HardStateRegressed { last: before.term.max(1), found: state.term });
                }
                let state = HardState {
                    commit: state.commit.max(before.commit).min(shared.last.index.max(before.commit)),
                    ..state
                };
                shared.hard_state = Some(state);
                Ok(Command::State { state, done: Box::new(done) })
            })
            .await
    }

    /// Raises the commit index to `index`, capped at the last entry. The index is written with the next
    /// command and never causes an fsync. If it is lost, Raft recovers it.
    pub fn save_commit_lazily(&self, index: u64) {
        let mut state = self.shared().state.lock();
        let last = state.last.index;
        if let Some(state) = &mut state.hard_state {
            state.commit = state.commit.max(index.min(last));
        }
    }

    /// Deletes all entries after `index`. Readers see this immediately.
    ///
    /// Writes nothing, because etcd's format has no truncation record: on disk, entries are superseded by a later entry
    /// with the same or a lower index. If the process exits before that, they reappear. This is safe, because only
    /// uncommitted entries are truncated, and the member has acknowledged nothing that contradicts them: it would have
    /// had to fsync the conflicting entries first.
    pub fn truncate_after(&self, index: u64) -> Result<(), Error> {
        let mut state = self.shared().state.lock();
        state.check_open()?;
        let committed = state.committed_index();
        if index < committed {
            return Err(Error::TruncatesCommitted { index, committed });
        }
        if let Some(term) = state.terms.term_of(index) {
            state.last = Position { term, index };
            state.tail.truncate_after(index);
            state.terms.truncate_after(index);
            state.durable_index = state.durable_index.min(index);
            debug_assert!(state.contains(state.last), "truncation stops at the purged position");
        }
        Ok(())
    }

    /// Deletes the entries through `position`. Readers see this at once. Does nothing if they are purged already.
    /// `done` is called when the new start of the WAL is durable. Fully purged segments are then removed.
    ///
    /// If the WAL doesn't contain `position`, because it ends earlier or the term differs, the position belongs to a
    /// snapshot from another member. Then this deletes the whole WAL, and the next entry follows `position`.
    pub async fn purge_through(
        &self,
        position: Position,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> Result<(), Error> {
        self.shared()
            .enqueue(|state| {
                let position = if position.index <= state.purged.index { state.purged } else { position };
                let reset = !state.contains(position);
                state.start_after(position, reset);
                Ok(Command::Purge { position, reset, done: Box::new(done) })
            })
            .await
    }

    /// Returns the index through which to purge, so that the active segment and `kept` others remain. More remain if
    /// they have entries after `max_index`. The index may be purged already.
    pub fn purge_index(&self, kept: usize, max_index: u64) -> u64 {
        self.shared().state.lock().catalog.boundaries().skip(kept).find(|index| *index <= max_index).unwrap_or(0)
    }

    /// Waits until the WAL has started a segment since this last returned. Only one task may wait.
    pub async fn rotated(&self) {
        self.shared().rotated.notified().await;
    }

    /// Returns the entries in a range of indexes. Recent entries come from memory. Others are read from disk, which
    /// blocks the thread and verifies their checksums. Returns fewer entries if the WAL ends before the range does, or
    /// if their data would exceed `limit_bytes`. But it always returns at least one entry if the range has any.
    pub fn read(&self, range: Range<u64>, limit_bytes: usize) -> Result<Vec<Entry>, Error> {
        quorate_machine::threads::debug_assert_may_block();
        read::read(self.shared(), range, limit_bytes)
    }

    /// Like [`read`](Self::read), but never blocks: returns `None` unless the entries are in memory.
    pub fn read_cached(&self, range: Range<u64>, limit_bytes: usize) -> Option<Vec<Entry>> {
        read::read_cached(self.shared(), range, limit_bytes)
    }

    /// Verifies the checksums of about `limit_bytes` of entries from index `start`, bypassing the cache. Blocks the
    /// thread. Returns the index at which to continue, or `None` at the end of the WAL.
    pub fn verify(&self, start: u64, limit_bytes: usize) -> Result<Option<u64>, Error> {
        read::verify(self.shared(), start, limit_bytes)
    }

    /// Returns whether [`read`](Self::read) finds all entries from `index` on in memory.
    pub fn is_cached(&self, index: u64) -> bool {
        self.shared().state.lock().tail.first_index().is_none_or(|first| index >= first)
    }

    /// Returns the memory of the cached and queued entries.
    pub fn tail_bytes(&self) -> usize {
        self.shared().state.lock().tail.bytes()
    }

    /// Changes [`Options::tail_bytes`], from the next write on.
    pub fn resize_tail(&self, bytes: usize) {
        self.shared().state.lock().tail.set_limit(bytes);
    }

    /// Returns the latest hard state, which may not be durable yet. `None` if it was never saved.
    pub fn state(&self) -> Option<HardState> {
        self.shared().state.lock().hard_state
    }

    /// Returns the commit index of the latest hard state, or 0 if it was never saved.
    pub fn commit_index(&self) -> u64 {
        self.state().map_or(0, |state| state.commit)
    }

    /// Returns the index of the first entry. If the WAL is empty, returns the index that its first entry will have.
    pub fn first_index(&self) -> u64 {
        self.purged().index + 1
    }

    /// Returns the position directly before the first entry.
    pub fn purged(&self) -> Position {
        self.shared().state.lock().purged
    }

    /// Returns whether the segment files still contain every entry from index 1, so that the next [`open`](Self::open)
    /// finds them all. This can be true after a purge, because purged entries stay on disk until their segment is
    /// removed.
    pub fn is_complete(&self) -> bool {
        self.shared().state.lock().is_complete
    }

    /// Returns the position of the last entry, which may not be durable yet. Returns [`purged`](Self::purged) if the
    /// WAL is empty.
    pub fn last(&self) -> Position {
        self.shared().state.lock().last
    }

    /// Returns the index of the last entry that is durable, or 0 if the disk has only purged entries.
    pub fn durable_index(&self) -> u64 {
        let state = self.shared().state.lock();
        // After a snapshot is installed, the entries still on disk are stale and may conflict with it.
        if state.durable_index < state.purged.index { 0 } else { state.durable_index }
    }

    /// Returns the term of an entry, or of the position directly before the first entry. `None` if the WAL doesn't have
    /// the index.
    pub fn term_of(&self, index: u64) -> Option<u64> {
        let state = self.shared().state.lock();
        (index >= state.purged.index).then(|| state.terms.term_of(index)).flatten()
    }

    /// Returns a receiver that becomes `Some` when a write or fsync has failed. Then all commands fail, including
    /// queued ones, and the process must stop.
    pub fn failed(&self) -> watch::Receiver<Option<WriteFailure>> {
        self.shared().failure.subscribe()
    }

    /// Flushes all queued commands and stops the writer thread. Further commands fail on all handles.
    pub async fn close(self) -> Result<(), Error> {
        let (done, closed) = oneshot::channel();
        let queued = self.shared().enqueue(|state| {
            state.closed = true;
            let done = Box::new(move |result| drop(done.send(result)));
            Ok(Command::Close { done })
        });
        queued.await?;
        let result = closed.await;
        let thread = self.owner.thread.lock().take();
        if let Some(thread) = thread {
            // The thread has no work left, so this returns at once.
            let _ = thread.join();
        }
        match (result, self.shared().state.lock().failure.clone()) {
            (_, Some(failure)) => Err(failure.into()),
            (Ok(_), None) => Ok(()),
            (Err(_), None) => Err(Error::Closed),
        }
    }

    fn shared(&self) -> &Shared {
        &self.owner.shared
    }
}

impl Drop for Owner {
    /// Makes the writer thread drain its queue and exit.
    fn drop(&mut self) {
        self.shared.state.lock().closed = true;
        self.shared.not_empty.notify_one();
    }
}
