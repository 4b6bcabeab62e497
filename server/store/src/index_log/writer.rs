//! Keeps the index log up to date. It runs on the compaction thread, so no row is removed while it reads.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use quorate_machine::mark;
use quorate_machine::threads::NextStep;

use super::block::{Encoder, IndexedRow, Kind};
use super::file::BLOCK_BYTES;
use super::{Head, LogDir, LogFile};
use crate::backend::{Backend, Batch, Family};
use crate::error::Error;
use crate::kv::row::RowKey;
use crate::options::Options;
use crate::shared::Shared;

/// Size of the rows that one step reads. A compaction waits for it.
const STEP_BYTES: usize = 4 << 20;
/// The log is deleted if less than this can be written before the disk counts as full.
const SPARE_BYTES: u64 = 128 << 20;

pub(crate) struct LogWriter {
    /// `None` for a store without a directory of its own, and after an I/O error of the log.
    dir: Option<LogDir>,
    log: Option<LogFile>,
    /// The [`crate::state::State::generation`] that `log` describes.
    generation: u64,
    /// Size of the rows that were logged since the last flush.
    unflushed_bytes: usize,
}

impl LogWriter {
    /// `log` is the one from which the store was opened.
    pub fn new(dir: Option<LogDir>, log: Option<LogFile>) -> Self {
        dir.iter().for_each(|dir| dir.clear(log.as_ref().map(LogFile::number)));
        Self { dir, log, generation: 0, unflushed_bytes: 0 }
    }

    /// Logs the rows that `batch` removes, and adds the new head to it. `finished` is the state's after the batch.
    pub fn log_removal(&mut self, batch: &mut Batch, generation: u64, finished: i64) {
        self.follow(generation);
        if let Some(Err(error)) = self.log.as_mut().map(|log| log.append_removed(&batch.removed)) {
            self.give_up(&error);
        }
        batch.others.push(Head::change(self.log.as_ref().map(|log| Head { finished, ..log.head })));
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

    fn give_up(&mut self, error: &io::Error) {
        mark!("store: index log can't be written");
        tracing::warn!(%error, "cannot write the index log, so the next start reads all values");
        self.discard();
        self.dir = None;
    }

    /// Rewrites the log if that is due, and logs some new rows. Must not run during a compaction.
    pub fn step(&mut self, shared: &Shared) -> Result<NextStep, Error> {
        let (backend, generation, revision, finished, rows_bytes) = {
            let state = shared.read();
            (state.backend.clone(), state.generation, state.revision, state.finished, state.rows_bytes.unsigned_abs())
        };
        self.follow(generation);
        let Some(dir) = self.dir.clone().filter(|dir| self.is_wanted(dir, rows_bytes, &shared.options)) else {
            self.discard();
            return Ok(NextStep::Wait);
        };
        let before = self.log.as_ref().map(|log| log.head);
        let new = NewRows::read(&*backend, self.log.as_ref().and_then(|log| log.last), revision)?;
        let (is_last, bytes) = (new.is_last, new.bytes);
        let head = match self.append(&dir, new, &shared.options) {
            Ok(head) => head,
            Err(error) => {
                self.give_up(&error);
                return Ok(NextStep::Wait);
            }
        };
        if before != Some(head) {
            let others = vec![Head::change(Some(Head { finished, ..head }))];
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
        Ok(if is_last { NextStep::Wait } else { NextStep::Pause(Duration::ZERO) })
    }

    fn is_wanted(&self, dir: &LogDir, rows_bytes: u64, options: &Options) -> bool {
        let needed_bytes = match &self.log {
            Some(log) if log.needs_rewrite() => log.head.length,
            Some(_) => 0,
            None if rows_bytes < options.index_log_min_bytes as u64 => return false,
            // So that the new log doesn't end at once.
            None => rows_bytes / 4,
        };
        options.corruption.reason().is_none()
            && dir.disk.has_free_space(dir.path.parent().unwrap_or(&dir.path), SPARE_BYTES + needed_bytes)
    }

    fn append(&mut self, dir: &LogDir, new: NewRows, options: &Options) -> io::Result<Head> {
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
