//! A clock that stops while the process is paused.

use std::time::{Duration, Instant};

/// The clock must be read at least this often.
pub const PULSE: Duration = Duration::from_millis(100);
/// A longer time between two readings means that the process or its machine was paused.
const HELD_UP: Duration = Duration::from_millis(200);

/// Monotonic clock that skips process pauses. Clients can't renew their leases while the member is paused, because
/// their keepalives sit in its socket buffers, so a pause must not count against any TTL.
#[derive(Debug)]
pub struct Awake {
    read: Instant,
    time: Duration,
}

impl Awake {
    pub fn new(now: Instant) -> Self {
        Self { read: now, time: Duration::ZERO }
    }

    /// Returns the time since the clock was created. Each pause counts only as one [`PULSE`].
    pub fn read(&mut self, now: Instant) -> Duration {
        let passed = now.saturating_duration_since(self.read);
        self.read = self.read.max(now);
        self.time += if passed > HELD_UP { PULSE } else { passed };
        self.time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_clock_skips_process_pauses() {
        let begin = Instant::now();
        let mut clock = Awake::new(begin);
        let ms = Duration::from_millis;
        assert_eq!(clock.read(begin + ms(100)), ms(100));
        assert_eq!(clock.read(begin + ms(250)), ms(250), "a busy machine is a little late");
        assert_eq!(clock.read(begin + ms(60_250)), ms(350));
        assert_eq!(clock.read(begin + ms(60_300)), ms(400));
        assert_eq!(clock.read(begin), ms(400), "it never goes back");
    }
}
