//! Lets periodic checks wake the process together. For a member at rest, waking up costs more than the checks themselves.

use std::time::{Duration, SystemTime};

/// Returns the pause before the next check of a series, which is at most `interval`. All series with this interval are due at the same time.
pub fn next(interval: Duration) -> Duration {
    // The wall clock is the only one with an origin. If it jumps, one check comes early.
    until_multiple(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), interval)
}

fn until_multiple(now: Duration, interval: Duration) -> Duration {
    let passed_nanos = now.as_nanos().checked_rem(interval.as_nanos()).unwrap_or_default();
    interval - Duration::from_nanos_u128(passed_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_that_began_at_different_times_are_due_together() {
        let ms = Duration::from_millis;
        let due = |now| ms(now) + until_multiple(ms(now), ms(100));
        assert_eq!([7000, 7001, 7060, 7099].map(due), [ms(7100); 4]);
        assert_eq!(until_multiple(ms(7001), Duration::ZERO), Duration::ZERO);
    }
}
