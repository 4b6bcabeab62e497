//! Per-resource exponential backoff after a failed reconcile.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_backoff::Backoff;

const INITIAL_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The backoff of each failing resource, by UID.
#[derive(Default)]
pub struct Backoffs {
    failures: Mutex<HashMap<String, Backoff>>,
}

impl Backoffs {
    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next(&self, uid: &str) -> Duration {
        self.failures.lock().entry(uid.to_owned()).or_insert(Backoff::new(INITIAL_DELAY, MAX_DELAY)).next_delay()
    }

    /// Returns the number of consecutive failures.
    pub fn failures(&self, uid: &str) -> u32 {
        self.failures.lock().get(uid).map_or(0, Backoff::retries)
    }

    pub fn forget(&self, uid: &str) {
        self.failures.lock().remove(uid);
    }

    /// Drops the backoff of every resource not in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.failures.lock().retain(|uid, _| uids.contains(uid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_one_minute_and_resets_on_success() {
        let backoff = Backoffs::default();
        let first = backoff.next("a");
        assert!((0.25..=0.5).contains(&first.as_secs_f64()), "{first:?}");
        let later: Vec<f64> = (0..12).map(|_| backoff.next("a").as_secs_f64()).collect();
        assert!(later[1] > first.as_secs_f64() && later[11] >= 30.0 && later[11] <= 60.0, "{later:?}");
        assert_eq!(backoff.failures("a"), 13);
        backoff.forget("a");
        assert!(backoff.next("a") < Duration::from_secs(1));
    }
}
