//! Physical MVCC compaction: deletes compacted revisions in small steps on a background thread. Between compactions,
//! that thread extends the index log.

use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_format::error_chain;
use quorate_format::go_size::format_size;
use quorate_machine::mark;
use quorate_machine::pacing::Pacer;
use quorate_machine::threads::{NextStep, Worker};

use super::row::RowKey;
use super::span::SpanChecksum;
use super::{hash, history};
use crate::backend::{Backend, Batch, Family};
use crate::error::Error;
use crate::index_log::LogWriter;
use crate::shared::Shared;
use crate::size::row_bytes;
use crate::state::meta;

/// Maximum number of rows in one step. Clients' reads and writes wait while a step changes the index or the backend.
const STEP_ROWS: usize = 64;

/// The thread that removes rows. Dropping this waits for the current step. The remaining rows are removed after the
/// next startup.
pub struct Compactor(Worker);

impl Compactor {
    pub(crate) fn start(shared: Arc<Shared>, index_log: LogWriter) -> io::Result<Self> {
        let mut compaction = CompactionLoop { shared, index_log, running: None, pacer: None };
        Worker::start("compaction", move || compaction.step()).map(Self)
    }

    /// Notifies the thread that there may be rows to remove or to log.
    pub(crate) fn wake(&self) {
        self.0.wake();
    }

    /// Stops the thread. After this call, no more rows are removed.
    #[cfg(test)]
    pub(crate) fn stop(&mut self) {
        self.0.stop();
    }
}

/// Removes rows until the last compaction is finished.
struct CompactionLoop {
    shared: Arc<Shared>,
    index_log: LogWriter,
    /// The running job and its start time.
    running: Option<(CompactionJob, Instant)>,
    /// `None` while the thread waits for work.
    pacer: Option<Pacer>,
}

impl CompactionLoop {
    fn step(&mut self) -> NextStep {
        let mut pacer = self.pacer.take().unwrap_or_else(|| Pacer::for_scan("compaction"));
        let next = self.try_step().unwrap_or_else(|error| {
            // The next compaction or restart retries the removal.
            tracing::error!(%error, source = ?std::error::Error::source(&error), "cannot remove compacted rows");
            self.index_log.discard();
            self.shared.options.corruption.report(&error);
            self.shared.failed_compaction.send_replace((self.shared.read().compacted, error_chain(&error)));
            NextStep::Wait
        });
        let NextStep::Pause(pause) = next else { return next };
        let is_awaited = self.running.is_some() && self.shared.failed_compaction.receiver_count() > 0;
        if is_awaited {
            return NextStep::Pause(Duration::ZERO);
        }
        // A compaction that the next one already waits for is too slow for the writes.
        if self.running.as_ref().is_some_and(|(job, _)| self.shared.read().compacted > job.target) {
            return NextStep::Pause(pause);
        }
        let pause = pause.max(pacer.end_step());
        self.pacer = Some(pacer);
        NextStep::Pause(pause)
    }

    fn try_step(&mut self) -> Result<NextStep, Error> {
        let (mut job, started) = match self.running.take() {
            Some(running) => running,
            None => match self.start_job()? {
                Some(job) => (job, Instant::now()),
                None => return Ok(self.extend_index_log()),
            },
        };
        if !job.step(&self.shared, &mut self.index_log)? {
            self.running = Some((job, started));
            // `compaction_pause` applies per batch of rows, and a batch takes several steps. Sleep for a share of it
            // after every step. Otherwise this thread would reacquire the store's locks at once and starve clients.
            let steps = self.shared.options.compaction_batch_rows.div_ceil(STEP_ROWS).max(1);
            return Ok(NextStep::Pause(
                self.shared.options.compaction_pause / u32::try_from(steps).unwrap_or(u32::MAX),
            ));
        }
        self.shared.notify(|observer| observer.on_compaction_done(started.elapsed()));
        let size = self.shared.size();
        tracing::info!(
            compact_revision = job.target,
            took = ?started.elapsed(),
            number_of_keys_compacted = job.removed_rows,
            current_db_size_bytes = size.total,
            current_db_size = format_size(size.total.unsigned_abs()),
            current_db_size_in_use_bytes = size.in_use,
            current_db_size_in_use = format_size(size.in_use.unsigned_abs()),
            "finished scheduled compaction"
        );
        // Another compaction may be waiting.
        Ok(NextStep::Pause(Duration::ZERO))
    }

    fn extend_index_log(&mut self) -> NextStep {
        self.index_log.step(&self.shared).unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot extend the index log");
            self.index_log.discard();
            self.shared.options.corruption.report(&error);
            NextStep::Wait
        })
    }

    fn start_job(&self) -> Result<Option<CompactionJob>, Error> {
        let job = CompactionJob::next(&self.shared)?;
        if let Some(job) = job.as_ref().filter(|job| job.is_hashed) {
            hash::store_compaction_hash(&self.shared, job.finished, job.target, job.generation)?;
        }
        Ok(job)
    }
}

/// Physically deletes the rows of one compaction.
///
/// It scans only the revisions since the previous compaction. That compaction left at most one older version per key.
/// Such a version is deleted when the scan finds a newer version of the same key.
struct CompactionJob {
    backend: Arc<dyn Backend>,
    finished: i64,
    target: i64,
    generation: u64,
    /// Whether to record a HashKV for this compaction. This is possible only if none of its rows are deleted yet.
    is_hashed: bool,
    /// Checksum of the rows scanned so far. HashKV at the compact revision must include these rows, and uses this
    /// checksum once they are deleted. `None` if a later compaction is pending, because HashKV then rejects this
    /// revision.
    span: Option<SpanChecksum>,
    /// The key at which the next batch begins its scan.
    from: Vec<u8>,
    /// Scanned rows of the current batch that are yet to be processed.
    pending: VecDeque<ScannedRow>,
    /// Whether the current batch is the last one.
    is_last_batch: bool,
    removed_rows: u64,
}

struct ScannedRow {
    row: RowKey,
    key: Bytes,
    value_bytes: usize,
}

/// What a step has removed from the index.
struct UnindexedRows {
    rows: Vec<RowKey>,
    /// Size of `rows`.
    bytes: i64,
    /// Key versions that the previous compaction kept and that this one removes. Their size isn't known yet, so the
    /// field `bytes` doesn't include it.
    superseded: Vec<RowKey>,
    /// Time for which the index was locked.
    index_held: Duration,
}

impl CompactionJob {
    fn next(shared: &Shared) -> Result<Option<Self>, Error> {
        let mut state = shared.write();
        if state.finished >= state.compacted {
            return Ok(None);
        }
        let next = if shared.options.compaction_hashes { state.compactions.pop_front() } else { None };
        if next.is_none() {
            state.compactions.clear();
        }
        let was_interrupted = std::mem::replace(&mut state.partly_compacted, true);
        let backend = state.backend.clone();
        let target = next.unwrap_or(state.compacted);
        debug_assert!(target <= state.compacted, "readable revisions keep their rows");
        if was_interrupted {
            mark!("store: interrupted compaction resumes");
        }
        let span = match state.compacted_before.filter(|_| target == state.compacted) {
            Some(previous) => Some(
                SpanChecksum::find(&*backend, target, previous)?.unwrap_or_else(|| SpanChecksum::new(target, previous)),
            ),
            None => None,
        };
        Ok(Some(Self {
            backend,
            finished: state.finished,
            target,
            generation: state.generation,
            is_hashed: next.is_some() && !was_interrupted,
            span,
            from: RowKey::bound(state.finished.max(0)).to_vec(),
            pending: VecDeque::new(),
            is_last_batch: false,
            removed_rows: 0,
        }))
    }

    /// Returns the rows for the next step, and whether they are the last ones. Scans a batch of `limit` rows if no rows
    /// are pending.
    fn next_rows(&mut self, limit: usize) -> Result<(Vec<ScannedRow>, bool), Error> {
        if self.pending.is_empty() {
            self.pending = self.scan(limit)?.into();
            self.is_last_batch = self.pending.len() < limit;
            if let Some(end) = self.pending.back() {
                self.from = end.row.successor();
            }
        }
        let rows = self.pending.drain(..STEP_ROWS.min(self.pending.len())).collect();
        Ok((rows, self.is_last_batch && self.pending.is_empty()))
    }

    /// Removes the rows of one step. Returns true if the job is finished, or if a snapshot has replaced the store.
    fn step(&mut self, shared: &Shared, index_log: &mut LogWriter) -> Result<bool, Error> {
        let started = Instant::now();
        let (scanned, last) = self.next_rows(shared.options.compaction_batch_rows.max(1))?;

        // Remove the rows from the index first, so that no new read tries to find them.
        let Some(unindexed) = self.remove_from_index(shared, &scanned) else { return Ok(true) };
        let UnindexedRows { rows: mut removed, mut bytes, superseded, index_held } = unindexed;
        match self.backend.rows(&superseded) {
            Ok(values) => {
                let size = |(row, value): (&RowKey, Option<Bytes>)| {
                    value.map_or(0, |value| row_bytes(Family::Key, row.as_bytes().len(), value.len()))
                };
                bytes += superseded.iter().zip(values).map(size).sum::<i64>();
            }
            // The reported store size stays too large until the next restart.
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "cannot read the size of compacted rows");
            }
        }
        shared.has_removed_old_rows.fetch_or(!superseded.is_empty(), Ordering::Relaxed);
        // Delete the superseded key versions even if their size couldn't be read. They are already removed from the
        // index, so no later step would find them. Left on disk, they could resurrect a deleted key at the next
        // restart.
        removed.extend(superseded);
        let rows = removed.len() as u64;
        self.removed_rows += rows;
        let mut batch = self.removal(removed, last);
        index_log.log_removal(&*self.backend, &mut batch, self.generation);
        // For the same reason, no later job may continue with this index after a failed write.
        shared.write_in_background(&*self.backend, batch).inspect_err(|_| shared.reject_writes(self.generation))?;
        if !self.publish(shared, bytes, last) {
            return Ok(true);
        }
        shared.notify(|observer| observer.on_compaction_step(rows, started.elapsed(), index_held));
        if last {
            shared.finished.send_replace(self.target);
        }
        Ok(last)
    }

    /// Compacts the scanned keys in the index. Returns `None` if a snapshot has replaced the store.
    fn remove_from_index(&self, shared: &Shared, scanned: &[ScannedRow]) -> Option<UnindexedRows> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut superseded = Vec::new();
        let mut state = shared.write();
        let locked_at = Instant::now();
        if state.generation != self.generation {
            mark!("store: snapshot cancels a compaction");
            return None;
        }
        for ScannedRow { row, key, value_bytes } in scanned {
            let revision = row.revision();
            state.index.compact_key(key, self.target, |dropped| {
                if dropped.main < self.finished {
                    mark!("store: compaction removes a row that the previous one kept");
                    superseded.push(RowKey::put(dropped));
                }
            });
            // As in etcd, a tombstone at the compact revision stays, so that a watcher that starts there gets the
            // deletion.
            let tombstone_at_target = row.is_tombstone() && revision.main == self.target;
            if !tombstone_at_target && !state.index.keeps(key, revision, self.target) {
                rows.push(*row);
                bytes += row_bytes(Family::Key, row.as_bytes().len(), *value_bytes);
            }
        }
        Some(UnindexedRows { rows, bytes, superseded, index_held: locked_at.elapsed() })
    }

    fn removal(&self, removed: Vec<RowKey>, last: bool) -> Batch {
        let mut batch = Batch { removed, ..Batch::default() };
        if let Some(span) = &self.span {
            batch.others.push((Family::Meta, Bytes::from_static(meta::SPAN.as_bytes()), Some(span.encode())));
        }
        if last {
            let name = Bytes::from_static(meta::FINISHED.as_bytes());
            batch.others.push((Family::Meta, name, Some(meta::encode_number(self.target))));
        }
        batch
    }

    /// Publishes the store's new size, and whether the job is finished. Returns false if a snapshot has replaced the
    /// store.
    fn publish(&self, shared: &Shared, removed_bytes: i64, last: bool) -> bool {
        let mut state = shared.write();
        if state.generation != self.generation {
            return false;
        }
        debug_assert_eq!(state.finished, self.finished, "only one compaction runs at a time");
        state.adjust_size(-removed_bytes);
        if last {
            state.finished = self.target;
            state.partly_compacted = false;
        }
        shared.publish(&state);
        true
    }

    fn scan(&mut self, limit: usize) -> Result<Vec<ScannedRow>, Error> {
        let mut scanned = Vec::with_capacity(limit.min(4096));
        // Bounds compare as unsigned, so this also follows the highest revision.
        let end = RowKey::bound(self.target.wrapping_add(1));
        history::scan(&*self.backend, &self.from, &end, usize::MAX, |row, pair, encoded| {
            if let Some(span) = &mut self.span {
                span.add(row.as_bytes(), encoded);
            }
            scanned.push(ScannedRow { row, key: Bytes::copy_from_slice(pair.key), value_bytes: encoded.len() });
            if scanned.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(scanned)
    }
}
