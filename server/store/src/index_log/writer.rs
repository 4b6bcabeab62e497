//! Keeps the index log up to date. It runs on the compaction thread, so no row is removed while it reads.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use quorate_machine::mark;
use quorate_machine::threads::NextStep;

use super::block::{Encoder, IndexedRow, Kind};
use super::file::BLOCK_BYTES;
use super::{Head, LogDir, LogFile, compaction_progress};
use crate::backend::{Backend, Batch, Family};
use crate::error::Error;
use crate::kv::row::RowKey;
use crate::options::Options;
use crate::shared::Shared;

/// Size of the rows that one step reads. A compaction waits for it.
const STEP_BYTES: usize = 4 << 20;
/// The log is deleted if less than this can be written before the disk counts as full.
const SPARE_BYTES: u64 = 128 << 20;
/// Limits the wait after repeated failures. A new log reads the whole store.
const MAX_SKIPPED_STEPS: u32 = 15;

pub(crate) struct LogWriter {
    /// `None` for a store without a directory of its own.
    dir: Option<LogDir>,
    log: Option<LogFile>,
    /// The [`crate::state::State::generation`] that `log` describes.
    generation: u64,
    /// Size of the rows that were logged since the last flush.
    unflushed_bytes: usize,
    /// Steps to skip before the next attempt at a log. A step follows each compaction, and each run of many writes.
    steps_to_skip: u32,
    /// The same after the next failure.
    backoff_steps: u32,
}

impl LogWriter {
    /// `log` is the one from which the store was opened.
    pub fn new(dir: Option<LogDir>, log: Option<LogFile>) -> Self {
        dir.iter().for_each(|dir| dir.clear(log.as_ref().map(LogFile::number)));
        Self { dir, log, generation: 0, unflushed_bytes: 0, steps_to_skip: 0, backoff_steps: 0 }
    }

    /// Logs the rows that `batch` removes, and adds the new head to it.
    pub fn log_removal(&mut self, backend: &dyn Backend, batch: &mut Batch, generation: u64) {
        self.follow(generation);
        let head = self.log.as_mut().map(|log| {
            log.append_removed(&batch.removed)?;
            Ok(Head { progress: compaction_progress(backend, batch).map_err(io::Error::other)?, ..log.head })
        });
        let head = head.and_then(|head| head.inspect_err(|error| self.back_off(error)).ok());
        batch.others.push(Head::change(head));
    }

    /// Deletes the log, which may be ahead of the rows after a failed batch.
    pub fn discard(&mut self) {
        if self.log.take().is_some() {
            self.dir.iter().for_each(|dir| dir.clear(None));
        }
    }

    fn follow(&mut self, generation: u64) {
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.discard();
        }
    }

    fn back_off(&mut self, error: &io::Error) {
        mark!("store: index log can't be written");
        tracing::warn!(%error, "cannot write the index log; until a later attempt succeeds, a start reads all values");
        self.discard();
        self.steps_to_skip = self.backoff_steps;
        self.backoff_steps = MAX_SKIPPED_STEPS.min(2 * self.backoff_steps + 1);
    }

    /// Rewrites the log if that is due, and logs some new rows. Must not run during a compaction.
    pub fn step(&mut self, shared: &Shared) -> Result<NextStep, Error> {
        let (backend, generation, revision, rows_bytes) = {
            let state = shared.read();
            (state.backend.clone(), state.generation, state.revision, state.rows_bytes.unsigned_abs())
        };
        self.follow(generation);
        let Some(dir) = self.dir.clone().filter(|_| self.is_wanted(rows_bytes, &shared.options)) else {
            self.steps_to_skip = self.steps_to_skip.saturating_sub(1);
            self.discard();
            return Ok(NextStep::Wait);
        };
        let before = self.log.as_ref().map(|log| log.head);
        let new = NewRows::read(&*backend, self.log.as_ref().and_then(|log| log.last), revision)?;
        let (is_last, bytes) = (new.is_last, new.bytes);
        let head = match self.append(&dir, new, &shared.options) {
            Ok(head) => head,
            Err(error) => {
                self.back_off(&error);
                return Ok(NextStep::Wait);
            }
        };
        if before != Some(head) {
            let progress = compaction_progress(&*backend, &Batch::default())?;
            let others = vec![Head::change(Some(Head { progress, ..head }))];
            shared.write_in_background(&*backend, Batch { others, ..Batch::default() })?;
        }
        self.unflushed_bytes = self.unflushed_bytes.saturating_add(bytes);
        // Without further writes, nothing else would make the head durable. Until then, a replaced log is needed.
        let is_rewritten = before.is_some_and(|before| before.number != head.number);
        if is_rewritten || is_last && self.unflushed_bytes >= shared.options.index_log_min_bytes {
            backend.flush()?;
            self.unflushed_bytes = 0;
            dir.clear(Some(head.number));
        }
        if !is_last {
            return Ok(NextStep::Pause(Duration::ZERO));
        }
        self.backoff_steps = 0;
        Ok(NextStep::Wait)
    }

    fn is_wanted(&self, rows_bytes: u64, options: &Options) -> bool {
        let is_due = self.steps_to_skip == 0 && rows_bytes >= options.index_log_min_bytes as u64;
        (self.log.is_some() || is_due) && options.corruption.reason().is_none()
    }

    fn append(&mut self, dir: &LogDir, new: NewRows, options: &Options) -> io::Result<Head> {
        let copy_bytes = self.log.as_ref().filter(|log| log.needs_rewrite()).map_or(0, |log| log.head.length);
        if !dir.disk.has_free_space(dir.path.parent().unwrap_or(&dir.path), SPARE_BYTES + copy_bytes) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is nearly full"));
        }
        let log = match &mut self.log {
            Some(log) => log,
            none => none.insert(LogFile::create(dir, 1)?),
        };
        if log.needs_rewrite() {
            mark!("store: index log is rewritten");
            *log = log.rewrite(dir, options)?;
        }
        log.append_added(new.rows)?;
        if new.is_last {
            log.sync()?;
        }
        Ok(log.head)
    }
}

/// The rows of one step.
struct NewRows {
    rows: Encoder,
    /// Their size with the values.
    bytes: usize,
    is_last: bool,
}

impl NewRows {
    /// Reads the next rows after `last`, up to `revision`.
    fn read(backend: &dyn Backend, last: Option<RowKey>, revision: i64) -> Result<Self, Error> {
        let from = last.map_or(Vec::new(), |last| last.successor());
        let (mut new, mut is_corrupt) = (Self { rows: Encoder::new(Kind::Added), bytes: 0, is_last: true }, false);
        // Bounds compare as unsigned, so this also follows the highest revision.
        backend.scan(Family::Key, &from, Some(&RowKey::bound(revision.wrapping_add(1))), &mut |key, value| {
            match IndexedRow::parse(key, value) {
                Some(row) => new.rows.push(row),
                None => is_corrupt = true,
            }
            new.bytes += key.len() + value.len();
            new.is_last = !is_corrupt && new.bytes < STEP_BYTES && new.rows.size_bytes() < BLOCK_BYTES;
            if new.is_last { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if is_corrupt { Err(crate::open::corrupt(Family::Key)) } else { Ok(new) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_machine::disk::{Disk, MemoryDisk};

    use super::*;
    use crate::backend::MemoryBackend;
    use crate::integrity::checksums::Checksums;
    use crate::kv::{revision::Revision, row::KeyValueRef};
    use crate::state::State;

    /// Returns a store of eight rows whose keys take half a block each, and a writer without a log.
    fn store(disk: &MemoryDisk) -> (Arc<Shared>, LogWriter) {
        let backend = Arc::new(MemoryBackend::default());
        let rows = (2..10).map(|main| {
            let pair = KeyValueRef { key: &vec![main as u8; BLOCK_BYTES / 2], ..KeyValueRef::default() }.encode();
            (RowKey::put(Revision::new(main, 0)), pair)
        });
        backend.write(Batch { rows: rows.collect(), ..Batch::default() }).unwrap();
        let mut state = State::new(backend.clone());
        (state.revision, state.rows_bytes) = (9, 1 << 30);
        let shared = Shared::new(state, Checksums::restore(&*backend, 0).unwrap(), Options::default(), None);
        (shared, LogWriter::new(Some(LogDir { disk: Arc::new(disk.clone()), path: "/log".into() }), None))
    }

    #[test]
    fn log_resumes_soon_after_a_full_disk() {
        let disk = MemoryDisk::default();
        let (shared, mut writer) = store(&disk);
        let mut has_log_after_step = || writer.step(&shared).map(|_| writer.log.is_some()).unwrap();
        assert!(has_log_after_step());
        disk.set_full(true);
        assert!((0..100).all(|_| !has_log_after_step()));
        disk.set_full(false);
        assert!(!has_log_after_step(), "the attempts get rarer");
        assert!((0..MAX_SKIPPED_STEPS).any(|_| has_log_after_step()));
    }

    #[test]
    fn full_blocks_are_fsynced_before_the_log_has_caught_up() {
        let disk = MemoryDisk::default();
        let (shared, mut writer) = store(&disk);
        assert!(matches!(writer.step(&shared), Ok(NextStep::Pause(_))));
        disk.sync_dir("/".as_ref()).unwrap();
        assert!(disk.crash(|| false).content("/log/1".as_ref()).unwrap().len() >= BLOCK_BYTES);
    }
}
