//! Timer coalescing. On an idle member, wakeups cost more CPU than the periodic checks themselves.

use std::time::{Duration, SystemTime};

/// Returns the delay until the next multiple of `interval`, so that all timers with this interval fire together.
pub fn next(interval: Duration) -> Duration {
    after(Duration::ZERO, interval)
}

/// Like [`next`], but skips the multiples within `delay`.
pub fn after(delay: Duration, interval: Duration) -> Duration {
    // Align timers to the wall clock, because `Instant` has no fixed origin to count intervals from. A clock jump is
    // harmless: it only makes one timer fire early.
    until_multiple(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), delay, interval)
}

fn until_multiple(now: Duration, delay: Duration, interval: Duration) -> Duration {
    let passed_nanos = (now + delay).as_nanos().checked_rem(interval.as_nanos()).unwrap_or_default();
    delay + interval - Duration::from_nanos_u128(passed_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_started_at_different_times_fire_together() {
        let ms = Duration::from_millis;
        let due = |now| ms(now) + until_multiple(ms(now), ms(0), ms(100));
        assert_eq!([7000, 7001, 7060, 7099].map(due), [ms(7100); 4]);
        assert_eq!(until_multiple(ms(7001), ms(0), ms(0)), ms(0));
    }

    #[test]
    fn delayed_timer_fires_at_first_multiple_after_delay() {
        let ms = Duration::from_millis;
        let due = |delay| ms(7030) + until_multiple(ms(7030), ms(delay), ms(100));
        assert_eq!([69, 70, 1500].map(due), [7100, 7200, 8600].map(ms));
    }
}
