//! Tracks applied objects that aren't watched because their CRD may be missing. They are reapplied when the desired
//! object changes, and hourly to correct drift.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const RESYNC_INTERVAL: Duration = Duration::from_secs(3600);

/// The last applied object or its hash, and when it was applied, by owner UID and kind.
#[derive(Default)]
pub struct Unwatched {
    applied: Mutex<HashMap<Key, LastApplied>>,
}

type Key = (String, &'static str);
type LastApplied = (String, Instant);

impl Unwatched {
    pub fn is_due(&self, uid: &str, kind: &'static str, desired: &str) -> bool {
        let applied = self.applied.lock();
        applied
            .get(&(uid.to_owned(), kind))
            .is_none_or(|(applied, at)| applied != desired || at.elapsed() >= RESYNC_INTERVAL)
    }

    pub fn record_applied(&self, uid: &str, kind: &'static str, desired: String) {
        self.applied.lock().insert((uid.to_owned(), kind), (desired, Instant::now()));
    }

    /// Drops the entries of all owners not in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.applied.lock().retain(|(uid, _), _| uids.contains(uid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_is_reapplied_when_desired_state_changes() {
        let unwatched = Unwatched::default();
        assert!(unwatched.is_due("a", "PodMonitor", "x"));
        unwatched.record_applied("a", "PodMonitor", "x".to_owned());
        assert!(!unwatched.is_due("a", "PodMonitor", "x"));
        assert!(unwatched.is_due("a", "PodMonitor", "y") && unwatched.is_due("a", "Certificate", "x"));
        unwatched.retain(&HashSet::new());
        assert!(unwatched.is_due("a", "PodMonitor", "x"));
    }
}
