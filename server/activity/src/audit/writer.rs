//! The queue of lines, and the thread that writes them in batches. The thread is never joined, because a stuck disk
//! must not prevent a shutdown.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use jiff::Timestamp;
use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_telemetry::metrics::{self, Metrics, set_counter};
use tokio::sync::watch;

use super::gaps::Marker;
use super::output::Output;

/// About 35,000 lines. The batch that is being written can be as large.
const MAX_QUEUE_BYTES: usize = 8 << 20;
/// A batch is written when it has this size or age.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_DELAY: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The disk counts as stuck if one batch takes longer.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// What happens to a line if the queue is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFull {
    Drop,
    /// For requests that were admitted before the queue filled up. Their number bounds the excess.
    Keep,
}

pub(super) struct Writer {
    state: Mutex<State>,
    has_work: Condvar,
    has_written: Condvar,
    /// A copy of [`State::written`] for tasks.
    written: watch::Sender<u64>,
    member: String,
    metrics: metrics::Audit,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    /// Numbers of lines since the start.
    queued: u64,
    written: u64,
    /// A caller waits until this many lines are written.
    awaited: u64,
    writing_since: Option<Instant>,
    has_failed: bool,
    is_dropping: bool,
    /// Whether the last lines were dropped, and need a marker.
    has_gap: bool,
    /// Whether [`Marker::Stop`] is queued. It must stay the last line.
    is_closing: bool,
    is_closed: bool,
}

impl State {
    fn append(&mut self, line: &str) {
        self.lines.extend_from_slice(line.as_bytes());
        self.queued += 1;
    }
}

impl Writer {
    /// Starts the thread, which runs until [`Self::close`].
    pub(super) fn start(output: Output, member: &str, metrics: &Metrics) -> io::Result<Arc<Self>> {
        let writer = Arc::new(Self {
            state: Mutex::default(),
            has_work: Condvar::new(),
            has_written: Condvar::new(),
            written: watch::Sender::new(0),
            member: member.to_owned(),
            metrics: metrics.audit.clone(),
        });
        let (running, observed) = (writer.clone(), writer.clone());
        thread::Builder::new().name("audit-log".to_owned()).spawn(move || running.run(output))?;
        metrics.on_scrape(move |metrics| {
            metrics.audit.stalled.set(observed.is_stalled().into());
        });
        Ok(writer)
    }

    pub(super) fn is_stalled(&self) -> bool {
        let state = self.state.lock();
        state.has_failed
            || state.lines.len() >= MAX_QUEUE_BYTES
            || state.writing_since.is_some_and(|start| start.elapsed() > STALL_TIMEOUT)
    }

    /// Returns the line's number, unless it is dropped.
    pub(super) fn push(&self, line: &str, on_full: OnFull) -> Option<u64> {
        let mut state = self.state.lock();
        let before = state.lines.len();
        if state.is_closing {
            return None;
        }
        if before >= MAX_QUEUE_BYTES && on_full == OnFull::Drop {
            self.metrics.dropped.inc();
            state.has_gap = true;
            if !mem::replace(&mut state.is_dropping, true) {
                drop(state);
                tracing::warn!(
                    "dropping audit log lines because the queue is full; check the disk of --audit-log-path"
                );
            }
            return None;
        }
        self.mark_gap(&mut state);
        state.append(line);
        // A wake-up costs more than a line, so only the start and the end of a batch cause one.
        if before == 0 || (before < BATCH_BYTES && state.lines.len() >= BATCH_BYTES) {
            self.has_work.notify_one();
        }
        Some(state.queued)
    }

    fn mark_gap(&self, state: &mut State) {
        if mem::take(&mut state.has_gap) {
            state.append(&Marker::Dropped.line(Timestamp::now(), &self.member));
        }
    }

    /// Writes the lines up to `number` without delay. Returns whether that succeeds in time.
    pub(super) async fn wait_for(&self, number: u64, timeout: Duration) -> bool {
        {
            let mut state = self.state.lock();
            state.awaited = state.awaited.max(number);
        }
        self.has_work.notify_one();
        let mut written = self.written.subscribe();
        tokio::time::timeout(timeout, written.wait_for(|written| *written >= number)).await.is_ok()
    }

    /// Waits until the lines that are queued now are written. Returns how many of them aren't.
    pub(super) fn flush(&self, timeout: Duration) -> u64 {
        let mut state = self.state.lock();
        let awaited = state.queued;
        state.awaited = awaited;
        self.has_work.notify_one();
        self.has_written.wait_while_for(&mut state, |state| state.written < awaited, timeout);
        awaited.saturating_sub(state.written)
    }

    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        self.mark_gap(&mut state);
        state.append(&Marker::Stop.line(Timestamp::now(), &self.member));
        state.is_closing = true;
        drop(state);
        let lines = self.flush(STALL_TIMEOUT);
        if lines > 0 {
            tracing::error!(lines, "audit log lines are lost because the member stops while the log is stalled");
        }
        self.state.lock().is_closed = true;
        self.has_work.notify_one();
    }

    fn run(&self, mut output: Output) {
        let mut batch = Vec::new();
        let rotated = || Marker::Rotated.line(Timestamp::now(), &self.member);
        let mut state = self.state.lock();
        loop {
            self.has_work.wait_while(&mut state, |state| state.lines.is_empty() && !state.is_closed);
            let can_wait = |state: &mut State| state.lines.len() < BATCH_BYTES && state.awaited <= state.written;
            self.has_work.wait_while_for(&mut state, can_wait, BATCH_DELAY);
            if state.is_closed {
                return;
            }
            self.mark_gap(&mut state);
            mem::swap(&mut batch, &mut state.lines);
            let end = state.queued;
            state.is_dropping = false;
            state.writing_since = Some(Instant::now());
            while let Err(error) = MutexGuard::unlocked(&mut state, || output.drain(&mut batch, rotated)) {
                if !mem::replace(&mut state.has_failed, true) {
                    let log = || tracing::error!(%error, "failed to write to --audit-log-path; retrying");
                    MutexGuard::unlocked(&mut state, log);
                }
                self.has_work.wait_while_for(&mut state, |state| !state.is_closed, RETRY_INTERVAL);
                if state.is_closed {
                    return;
                }
            }
            state.writing_since = None;
            if mem::take(&mut state.has_failed) {
                MutexGuard::unlocked(&mut state, || tracing::info!("the audit log has recovered"));
            }
            state.written = end;
            set_counter(&self.metrics.written, end);
            self.has_written.notify_all();
            self.written.send_replace(end);
            batch.shrink_to(4 * BATCH_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::super::tests::TIMEOUT;
    use super::*;

    #[test]
    fn stuck_output_blocks_nobody_and_each_line_is_written_or_counted() {
        let (reader, pipe) = io::pipe().unwrap();
        let metrics = Metrics::new(false);
        let writer =
            Writer::start(Output::Stream { file: OwnedFd::from(pipe).into(), awaits_reader: false }, "m", &metrics)
                .unwrap();
        let line = "x".repeat(9_999) + "\n";
        for _ in 0..3000 {
            writer.push(&line, OnFull::Drop);
        }
        let dropped = metrics.audit.dropped.get() as usize;
        assert!(dropped > 1000 && writer.flush(Duration::ZERO) > 0);

        let reading = thread::spawn(|| io::read_to_string(reader).unwrap());
        assert_eq!(writer.flush(TIMEOUT), 0);
        assert!(!writer.is_stalled());
        writer.close();
        let text = reading.join().unwrap();
        assert!(text.split_inclusive('\n').filter(|line| !line.starts_with('{')).eq(vec![&*line; 3000 - dropped]));
    }
}
