//! Tracks applied objects that aren't watched because their CRD may be missing. They are reapplied when the desired
//! object changes, and hourly to correct drift.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const OFTEN: Duration = Duration::from_secs(3600);

/// The last applied object or its hash, and when it was applied, by owner UID and kind.
#[derive(Default)]
pub struct Unwatched {
    made: Mutex<HashMap<Key, Made>>,
}

type Key = (String, &'static str);
type Made = (String, Instant);

impl Unwatched {
    pub fn is_due(&self, uid: &str, kind: &'static str, wanted: &str) -> bool {
        let made = self.made.lock();
        made.get(&(uid.to_owned(), kind)).is_none_or(|(made, at)| made != wanted || at.elapsed() >= OFTEN)
    }

    pub fn made(&self, uid: &str, kind: &'static str, wanted: String) {
        self.made.lock().insert((uid.to_owned(), kind), (wanted, Instant::now()));
    }

    /// Drops the entries of all owners not in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.made.lock().retain(|(uid, _), _| uids.contains(uid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_is_reapplied_when_desired_state_changes() {
        let unwatched = Unwatched::default();
        assert!(unwatched.is_due("a", "PodMonitor", "x"));
        unwatched.made("a", "PodMonitor", "x".to_owned());
        assert!(!unwatched.is_due("a", "PodMonitor", "x"));
        assert!(unwatched.is_due("a", "PodMonitor", "y") && unwatched.is_due("a", "Certificate", "x"));
        unwatched.retain(&HashSet::new());
        assert!(unwatched.is_due("a", "PodMonitor", "x"));
    }
}
