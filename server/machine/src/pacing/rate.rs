//! The rate limit of a job. It falls with every slow fsync, and rises with time.

use std::time::Duration;

use super::wal_latency::Totals;

/// A job always gets this rate, so that it finishes whatever slows the disk down.
const MIN_BYTES_PER_SECOND: f64 = (32 << 20) as f64;
/// It also gets this multiple of the WAL's rate. Otherwise a compaction would fall behind the writes, and the log after
/// a snapshot would be purged before the snapshot arrives.
const MIN_WAL_MULTIPLE: f64 = 4.0;
/// Time in which the limit doubles if no fsync is slow.
const DOUBLING_TIME: Duration = Duration::from_secs(4);
/// The delay of fsyncs that halves the limit. So the limit is steady when they are delayed for 0.5 % of the time, which
/// a p99 doesn't show.
const HALVING_DELAY: Duration = Duration::from_millis(20);
/// Without fsyncs for this long, no client is writing.
const IDLE_TIME: Duration = Duration::from_secs(2);
/// Time over which the rates of the job and the WAL are averaged.
const AVERAGE_TIME: Duration = Duration::from_secs(1);

/// What the job and the WAL have done since the last adjustment.
pub(super) struct Period {
    pub elapsed: Duration,
    pub bytes: u64,
    pub wal: Totals,
}

/// All rates are in bytes per second.
#[derive(Default)]
pub(super) struct RateLimit {
    limit: Option<f64>,
    job_rate: Average,
    wal_rate: Average,
    since_fsync: Duration,
}

impl RateLimit {
    /// Returns the shortest time in which the job may handle `bytes`.
    pub fn time_for(&self, bytes: u64) -> Duration {
        self.limit.map_or(Duration::ZERO, |limit| Duration::from_secs_f64(bytes as f64 / limit))
    }

    pub fn adjust(&mut self, &Period { elapsed, bytes, wal }: &Period) {
        let job_rate = self.job_rate.add(bytes, elapsed);
        let floor = MIN_BYTES_PER_SECOND.max(MIN_WAL_MULTIPLE * self.wal_rate.add(wal.bytes, elapsed));
        // An fsync that hangs doesn't make the WAL idle. Its delay counts when it ends.
        if wal.fsyncs == 0 && wal.is_in_fsync {
            return;
        }
        self.since_fsync = if wal.fsyncs == 0 { self.since_fsync + elapsed } else { Duration::ZERO };
        let growth = elapsed.div_duration_f64(DOUBLING_TIME).min(1.0);
        // One stall halves it at most.
        let doublings = (growth - wal.delay.div_duration_f64(HALVING_DELAY)).max(-1.0);
        let base = match self.limit {
            _ if self.since_fsync >= IDLE_TIME => None,
            // A limit that the job doesn't reach has no effect.
            limit if doublings < 0.0 => Some(limit.map_or(job_rate, |limit| limit.min(job_rate))),
            limit => limit,
        };
        self.limit = base.map(|base| (base * doublings.exp2()).max(floor));
    }
}

/// An exponential moving average of a rate.
#[derive(Default)]
struct Average(Option<f64>);

impl Average {
    fn add(&mut self, bytes: u64, elapsed: Duration) -> f64 {
        let (rate, weight) = (bytes as f64 / elapsed.as_secs_f64(), elapsed.div_duration_f64(AVERAGE_TIME).min(1.0));
        *self.0.insert(self.0.map_or(rate, |average| average + weight * (rate - average)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: f64 = (1 << 20) as f64;
    const PERIOD: Duration = Duration::from_millis(100);

    /// Runs a job that could handle 1,000 MiB/s for a minute. `delay_ms` gives a period's delay for the job's MiB/s, or
    /// `None` without fsyncs. Returns the job's mean MiB/s, and the delayed share of the time.
    fn run(limit: &mut RateLimit, wal_mib_per_second: f64, delay_ms: impl Fn(f64) -> Option<u64>) -> (f64, f64) {
        let (mut mib, mut delayed) = (0.0, Duration::ZERO);
        for _ in 0..600 {
            let rate = (1.0 / limit.time_for(1 << 20).as_secs_f64()).min(1000.0);
            let delay = delay_ms(rate).map(Duration::from_millis);
            let bytes = |rate: f64| (rate * MIB / 10.0) as u64;
            let (fsyncs, delay) = (delay.is_some().into(), delay.unwrap_or_default());
            let wal = Totals { fsyncs, bytes: bytes(wal_mib_per_second), delay, is_in_fsync: false };
            limit.adjust(&Period { elapsed: PERIOD, bytes: bytes(rate), wal });
            (mib, delayed) = (mib + rate / 10.0, delayed + delay);
        }
        (mib / 60.0, delayed.as_secs_f64() / 60.0)
    }

    #[test]
    fn job_uses_most_of_what_the_disk_can_spare() {
        let (rate, delayed) = run(&mut RateLimit::default(), 1.0, |rate| Some(if rate > 200.0 { 20 } else { 0 }));
        assert!((130.0..200.0).contains(&rate) && delayed < 0.01, "{rate} MiB/s, {delayed}");
    }

    #[test]
    fn job_outruns_the_writes_on_a_disk_that_is_always_slow() {
        for (wal_rate, expected) in [(1.0, 32.0..40.0), (50.0, 200.0..210.0)] {
            let (rate, _) = run(&mut RateLimit::default(), wal_rate, |_| Some(90));
            assert!(expected.contains(&rate), "{rate} MiB/s");
        }
    }

    #[test]
    fn limit_stays_while_an_fsync_hangs() {
        let mut limit = RateLimit::default();
        run(&mut limit, 1.0, |_| Some(90));
        let wal = Totals { fsyncs: 0, bytes: 0, delay: Duration::ZERO, is_in_fsync: true };
        limit.adjust(&Period { elapsed: 2 * IDLE_TIME, bytes: 1 << 20, wal });
        assert_eq!(limit.time_for(32 << 20), Duration::from_secs(1));
    }

    #[test]
    fn job_runs_at_full_speed_with_a_fast_or_idle_wal() {
        let mut limit = RateLimit::default();
        assert_eq!(run(&mut limit, 1.0, |_| Some(0)).0.round(), 1000.0);
        run(&mut limit, 1.0, |_| Some(90));
        assert!(run(&mut limit, 0.0, |_| None).0 > 950.0);
    }
}
