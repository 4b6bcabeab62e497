//! Removes the segments whose entries are purged.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use quorate_machine::mark;

use super::Writer;
use crate::error::WriteFailure;
use crate::summary;

/// Purged segments are kept only while this much can be written before the disk counts as full.
const PURGE_DELAY_FREE_BYTES: u64 = 2 << 30;

/// A durable purge whose segments aren't removed yet.
pub(crate) struct Purge {
    at: Instant,
    index: u64,
    /// The segment with the purge's snapshot marker.
    sequence: u64,
}

impl Writer {
    pub(super) fn schedule_purge(&mut self, index: u64) -> Result<(), WriteFailure> {
        let sequence = self.purge_sequence;
        self.purges.push_back(Purge { at: Instant::now(), index, sequence });
        self.finish_purges(self.options.purge_delay)?;
        let has_segments = self.shared.state.lock().catalog.oldest_below(index, sequence).is_some();
        if has_segments && !self.purges.is_empty() {
            // Closing the WAL removes them, so a restart couldn't rebuild the store from them.
            self.shared.state.lock().is_complete = false;
            tracing::info!(index, "delaying the removal of purged WAL segments, in case a copy is in progress");
        }
        Ok(())
    }

    /// Removes the segments that were purged at least `delay` ago, and more while space is short.
    ///
    /// A delay lets hundreds of them accumulate, and each removal waits for the disk. So queued commands go first after
    /// each, unless space is short.
    pub(super) fn finish_purges(&mut self, delay: Duration) -> Result<(), WriteFailure> {
        self.is_removing = false;
        while let Some(&Purge { at, index, sequence }) = self.purges.front() {
            let is_urgent = delay.is_zero() || !self.options.disk.has_free_space(&self.dir, PURGE_DELAY_FREE_BYTES);
            if !is_urgent && at.elapsed() < delay {
                break;
            }
            if !self.remove_oldest_segment(index, sequence)? {
                self.purges.pop_front();
            } else if !is_urgent && self.has_work() {
                self.is_removing = true;
                break;
            }
        }
        Ok(())
    }

    /// Removes the oldest segment if it has no entry after `index`, and returns whether it did. Keeps segment `sequence`
    /// with the purge's snapshot marker, from which replay starts. A failed removal only wastes space, and the next
    /// purge retries it. A failed fsync is an error.
    fn remove_oldest_segment(&mut self, index: u64, sequence: u64) -> Result<bool, WriteFailure> {
        let oldest = self.shared.state.lock().catalog.oldest_below(index, sequence).map(|segment| segment.path.clone());
        let Some(path) = oldest else { return Ok(false) };
        let disk = &self.options.disk;
        let removed = match disk.remove_file(&path) {
            // An administrator has removed it, or an earlier attempt that couldn't open the directory.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        // Fsync each removal before the next. Otherwise a crash could leave a gap between segments, and recovery would
        // fail.
        match removed.map(|()| disk.sync_dir(&self.dir)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) if error.kind() != ErrorKind::ResourceBusy => {
                return Err(WriteFailure::new("sync WAL directory", &self.dir, error));
            }
            Ok(Err(error)) | Err(error) => {
                mark!("wal: removal of a purged segment fails");
                tracing::warn!(path = %path.display(), %error, "cannot remove a purged WAL segment");
                return Ok(false);
            }
        }
        self.summaries.retain(|(segment, _)| *segment != path);
        summary::remove(&**disk, &path);
        let mut state = self.shared.state.lock();
        debug_assert!(index <= state.purged.index, "only purged entries are removed");
        mark!("wal: purged segment is removed");
        let segment = state.catalog.remove_oldest();
        state.is_complete = false;
        let left = state.catalog.segment_count();
        // Closing a deleted file frees its blocks, which waits for the disk. Runtime threads need the lock.
        drop(state);
        drop(segment);
        tracing::info!(path = %path.display(), left, "removed a purged WAL segment");
        Ok(true)
    }
}
