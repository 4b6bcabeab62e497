//! Writes log lines on their own thread, because a write to a file has no timeout.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Further lines are dropped.
const MAX_QUEUED_LINES: usize = 4096;
/// How long a caller waits for its line, so that a crash normally loses none. The caller may also send heartbeats.
const WRITE_TIMEOUT: Duration = Duration::from_millis(50);

pub(crate) struct Queue<L> {
    lines: mpsc::SyncSender<L>,
    progress: Arc<(Mutex<Progress>, Condvar)>,
}

#[derive(Default)]
struct Progress {
    queued: u64,
    written: u64,
    /// Dropped lines that aren't reported yet.
    dropped: u64,
    /// Set from a timeout until the queue is empty. Callers don't wait in that time.
    is_stalled: bool,
}

impl<L: Send + 'static> Queue<L> {
    /// `report` gets the number of dropped lines once the output has caught up. It may push a line.
    pub(crate) fn start(write: impl Fn(L) + Send + 'static, report: impl Fn(u64) + Send + 'static) -> io::Result<Self> {
        let (lines, receiver) = mpsc::sync_channel(MAX_QUEUED_LINES);
        let queue = Self { lines, progress: Arc::default() };
        let shared = queue.progress.clone();
        std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            let (progress, changed) = &*shared;
            for line in receiver {
                write(line);
                let mut progress = progress.lock();
                if progress.dropped > 0 && progress.written + 1 == progress.queued {
                    let dropped = std::mem::take(&mut progress.dropped);
                    MutexGuard::unlocked(&mut progress, || report(dropped));
                }
                progress.written += 1;
                progress.is_stalled &= progress.written < progress.queued;
                changed.notify_all();
            }
        })?;
        Ok(queue)
    }

    pub(crate) fn push(&self, line: L) {
        let mut progress = self.progress.0.lock();
        match self.lines.try_send(line) {
            Ok(()) => progress.queued += 1,
            Err(_) => progress.dropped += 1,
        }
        if !progress.is_stalled {
            drop(progress);
            self.flush(WRITE_TIMEOUT);
        }
    }

    /// Waits for the lines that are queued so far.
    pub(crate) fn flush(&self, timeout: Duration) {
        let (progress, changed) = &*self.progress;
        let mut progress = progress.lock();
        let last = progress.queued;
        changed.wait_while_for(&mut progress, |progress| progress.written < last, timeout);
        progress.is_stalled |= progress.written < last;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hung_output_blocks_no_caller_and_gets_oldest_lines_later() {
        let output = Arc::new(Mutex::new(Vec::new()));
        let (hung, shared) = (output.lock(), output.clone());
        let (report, dropped) = mpsc::sync_channel(1);
        let queue =
            Queue::start(move |line| shared.lock().push(line), move |lines| report.send(lines).unwrap()).unwrap();
        (0..2 * MAX_QUEUED_LINES).for_each(|line| queue.push(line));
        drop(hung);
        queue.flush(Duration::from_secs(60));
        let written = output.lock();
        assert!(written.starts_with(&Vec::from_iter(0..MAX_QUEUED_LINES)) && written.len() <= MAX_QUEUED_LINES + 1);
        assert_eq!(written.len() + dropped.try_recv().unwrap() as usize, 2 * MAX_QUEUED_LINES);
    }
}
