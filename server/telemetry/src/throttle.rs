//! Limits a log line that repeats for as long as its cause lasts.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Allows one line per interval, which is 30 seconds by default.
#[derive(Debug)]
pub struct Throttle {
    interval: Duration,
    /// The subject and time of the last line.
    last: Mutex<Option<(u64, Instant)>>,
}

impl Throttle {
    pub const fn new(interval: Duration) -> Self {
        Self { interval, last: Mutex::new(None) }
    }

    /// Returns whether to log now. If so, the next interval starts.
    pub fn allows(&self) -> bool {
        self.allows_about(0)
    }

    /// Like [`allows`](Self::allows), but a new subject, such as another term, is logged at once.
    pub fn allows_about(&self, subject: u64) -> bool {
        let mut last = self.last.lock();
        let is_due = last.is_none_or(|(known, at)| known != subject || at.elapsed() >= self.interval);
        if is_due {
            *last = Some((subject, Instant::now()));
        }
        is_due
    }

    /// Allows the next line at once, because the cause has ended.
    pub fn reset(&self) {
        *self.last.lock() = None;
    }
}

impl Default for Throttle {
    fn default() -> Self {
        Self::new(Duration::from_secs(30))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_repeats_only_after_interval_reset_or_new_subject() {
        let (long, short) = (Throttle::new(Duration::MAX), Throttle::new(Duration::ZERO));
        assert_eq!([2, 2, 3, 3].map(|term| long.allows_about(term)), [true, false, true, false]);
        long.reset();
        assert!(long.allows_about(3));
        assert!(short.allows() && short.allows());
    }
}
