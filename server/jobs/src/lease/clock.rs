//! The clock for lease TTLs. It is monotonic, so clock skew and wall clock jumps don't affect it, and it stops while
//! the process is paused.

use std::time::{Duration, Instant};

/// The clock must be read at least this often.
pub const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// A longer time between two readings means that the process or its machine was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(200);

/// Monotonic clock that skips process pauses. Clients can't renew their leases while the member is paused, because
/// their keepalives sit in its socket buffers, so a pause must not count against any TTL.
#[derive(Debug)]
pub struct LeaseClock {
    read: Instant,
    time: Duration,
}

impl LeaseClock {
    pub fn new(now: Instant) -> Self {
        Self { read: now, time: Duration::ZERO }
    }

    /// Returns the time since the clock was created. Each pause counts only as one [`TICK_INTERVAL`].
    pub fn read(&mut self, now: Instant) -> Duration {
        let elapsed = now.saturating_duration_since(self.read);
        self.read = self.read.max(now);
        self.time += if elapsed > PAUSE_THRESHOLD { TICK_INTERVAL } else { elapsed };
        self.time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_clock_skips_process_pauses() {
        let start = Instant::now();
        let mut clock = LeaseClock::new(start);
        let ms = Duration::from_millis;
        assert_eq!(clock.read(start + ms(100)), ms(100));
        assert_eq!(clock.read(start + ms(250)), ms(250), "a busy machine is a little late");
        assert_eq!(clock.read(start + ms(60_250)), ms(350));
        assert_eq!(clock.read(start + ms(60_300)), ms(400));
        assert_eq!(clock.read(start), ms(400), "it never goes back");
    }
}
