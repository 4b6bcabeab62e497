//! Log sampling, as in etcd's zap logger. Without it, a busy client would cause a log line for every rejected request.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::callsite::Identifier;

/// Lines logged per callsite and second before sampling starts. After that, one in [`RATE`] is logged.
const FIRST: u32 = 100;
const RATE: u32 = 100;

/// Tracks the current one-second window of each callsite.
#[derive(Default)]
pub(crate) struct Sampler(Mutex<HashMap<Identifier, Second>>);

struct Second {
    begun: Instant,
    lines: u32,
}

impl Sampler {
    /// Returns true if a line from this callsite should be logged.
    pub(crate) fn admits(&self, place: Identifier) -> bool {
        let now = Instant::now();
        self.0.lock().entry(place).or_insert(Second { begun: now, lines: 0 }).admits(now)
    }
}

impl Second {
    fn admits(&mut self, now: Instant) -> bool {
        if now.duration_since(self.begun) >= Duration::from_secs(1) {
            *self = Self { begun: now, lines: 0 };
        }
        self.lines = self.lines.saturating_add(1);
        self.lines <= FIRST || (self.lines - FIRST).is_multiple_of(RATE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampler_logs_first_100_lines_per_second_then_every_100th() {
        let begun = Instant::now();
        let mut second = Second { begun, lines: 0 };
        let mut admitted = |now| (1..=350).filter(|_| second.admits(now)).collect::<Vec<_>>();
        let expected: Vec<i32> = (1..=100).chain([200, 300]).collect();
        assert_eq!(admitted(begun), expected);
        assert_eq!(admitted(begun + Duration::from_secs(1)), expected);
    }
}
