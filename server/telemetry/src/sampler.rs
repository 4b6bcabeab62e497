//! Log sampling, as in etcd's zap logger. Without it, a busy client would cause a log line for every rejected request.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::callsite::Identifier;

/// Lines logged per callsite and second before sampling starts. After that, one in [`THEREAFTER`] is logged.
const INITIAL: u32 = 100;
const THEREAFTER: u32 = 100;

/// Tracks the current one-second window of each callsite.
#[derive(Default)]
pub(crate) struct Sampler(Mutex<HashMap<Identifier, Window>>);

struct Window {
    started: Instant,
    lines: u32,
}

impl Sampler {
    /// Returns true if a line from this callsite should be logged.
    pub(crate) fn admits(&self, callsite: Identifier) -> bool {
        let now = Instant::now();
        self.0.lock().entry(callsite).or_insert(Window { started: now, lines: 0 }).admits(now)
    }
}

impl Window {
    fn admits(&mut self, now: Instant) -> bool {
        if now.duration_since(self.started) >= Duration::from_secs(1) {
            *self = Self { started: now, lines: 0 };
        }
        self.lines = self.lines.saturating_add(1);
        self.lines <= INITIAL || (self.lines - INITIAL).is_multiple_of(THEREAFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampler_logs_first_100_lines_per_second_then_every_100th() {
        let started = Instant::now();
        let mut window = Window { started, lines: 0 };
        let mut admitted = |now| (1..=350).filter(|_| window.admits(now)).collect::<Vec<_>>();
        let expected: Vec<i32> = (1..=100).chain([200, 300]).collect();
        assert_eq!(admitted(started), expected);
        assert_eq!(admitted(started + Duration::from_secs(1)), expected);
    }
}
