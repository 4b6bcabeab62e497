//! Slows bulk work down while it delays the WAL's fsyncs, which every write waits for.
//!
//! The WAL reports to [`wal_latency`]. Each job has a [`Pacer`], whose [`rate`] follows those reports.

mod rate;
pub mod wal_latency;

use std::time::{Duration, Instant};

use rate::{Period, RateLimit};
use wal_latency::{BulkWork, Totals};

/// How often the rate limit changes.
const PERIOD: Duration = Duration::from_millis(100);
/// Bytes that a job handles between two pauses.
const STEP_BYTES: usize = 512 << 10;
/// A job can't be stopped or hurried during a pause.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A job logs a line each time that its pauses add up to this.
const LOGGED_PAUSES: Duration = Duration::from_secs(10);
/// Unit of `ru_inblock`.
const BLOCK_BYTES: u64 = 512;

/// Paces one job.
pub struct Pacer {
    job: &'static str,
    counts: Counts,
    _work: BulkWork,
    limit: RateLimit,
    step: Step,
    period: PeriodStart,
    /// The sum of the pauses since the last log line.
    paused: Duration,
    /// From then on, the job runs at full speed.
    until: Option<Instant>,
}

/// The bytes that the rate limit applies to.
enum Counts {
    All,
    /// Only those that the thread reads from the disk. It had read `before` bytes when the step began.
    DiskReads {
        before: u64,
    },
}

struct Step {
    started: Instant,
    bytes: usize,
}

struct PeriodStart {
    at: Instant,
    wal: Totals,
    /// The counted bytes since then.
    bytes: u64,
}

impl Pacer {
    /// For a job that sends data, which its receiver may write to the same disk.
    pub fn for_transfer(job: &'static str) -> Self {
        Self::new(job, Counts::All)
    }

    /// For a job that only reads, on this thread. It runs at full speed while the page cache has its data.
    pub fn for_scan(job: &'static str) -> Self {
        Self::new(job, Counts::DiskReads { before: thread_disk_reads() })
    }

    /// Ends the pacing after `time`. For a job whose result somebody awaits with a timeout.
    #[must_use]
    pub fn for_at_most(self, time: Duration) -> Self {
        Self { until: Some(Instant::now() + time), ..self }
    }

    fn new(job: &'static str, counts: Counts) -> Self {
        let now = Instant::now();
        Self {
            job,
            paused: Duration::ZERO,
            until: None,
            counts,
            _work: BulkWork::begin(),
            limit: RateLimit::default(),
            step: Step { started: now, bytes: 0 },
            period: PeriodStart { at: now, wal: wal_latency::totals(), bytes: 0 },
        }
    }

    /// Records that the job has handled `bytes`, and sleeps if it is too fast. The caller must hold no lock.
    pub fn pace(&mut self, bytes: usize) {
        self.step.bytes += bytes;
        if self.step.bytes >= STEP_BYTES {
            #[expect(clippy::disallowed_methods, reason = "bulk work has its own thread")]
            std::thread::sleep(self.end_step());
        }
    }

    /// Returns the pause that the job must make before its next step. For a scan that can't sleep in [`Self::pace`].
    pub fn end_step(&mut self) -> Duration {
        let counted = match &mut self.counts {
            Counts::All => self.step.bytes as u64,
            Counts::DiskReads { before } => {
                let now = thread_disk_reads();
                now.saturating_sub(std::mem::replace(before, now))
            }
        };
        let now = Instant::now();
        self.period.bytes += counted;
        if now >= self.period.at + PERIOD {
            let wal = wal_latency::totals();
            let start = std::mem::replace(&mut self.period, PeriodStart { at: now, wal, bytes: 0 });
            self.limit.adjust(&Period { elapsed: now - start.at, bytes: start.bytes, wal: wal.since(start.wal) });
        }
        let due = self.step.started + self.limit.time_for(counted);
        let pause = self.until.map_or(due, |until| due.min(until)).saturating_duration_since(now).min(MAX_PAUSE);
        self.step = Step { started: now + pause, bytes: 0 };
        self.paused += pause;
        if self.paused >= LOGGED_PAUSES {
            let (job, paused) = (self.job, std::mem::take(&mut self.paused));
            tracing::info!(job, ?paused, "slowed down bulk work, because WAL fsyncs take longer than usual");
        }
        pause
    }
}

/// Returns the bytes that this thread has read from disks. Always 0 if the kernel doesn't count them.
fn thread_disk_reads() -> u64 {
    // SAFETY: all fields are integers, for which zero is valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer refers to one `rusage`, which outlives the call. After a failure, it is still zero.
    unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) };
    usage.ru_inblock.unsigned_abs() * BLOCK_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_wal_delays_a_transfer_but_not_a_scan_of_cached_data_or_a_late_job() {
        let late = Pacer::for_transfer("late").for_at_most(Duration::ZERO);
        let mut pacers = [Pacer::for_transfer("transfer"), Pacer::for_scan("scan"), late];
        let mut pauses = [Duration::ZERO; 3];
        while pauses[0] < Duration::from_millis(10) {
            wal_latency::record_fsync(Duration::from_secs(1));
            for pacer in &mut pacers {
                pacer.period.at -= PERIOD;
                pacer.step = Step { started: Instant::now(), bytes: STEP_BYTES };
            }
            pauses = pacers.each_mut().map(Pacer::end_step);
            assert_eq!(pauses[1..], [Duration::ZERO; 2]);
        }
    }
}
