//! Logs which quota has refused a write. Most clients show only etcd's message.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_policy::Refusal;

/// Each prefix is logged once per window, so that a flood under one prefix hides no other.
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct RefusalLog {
    window_start: Option<Instant>,
    logged: HashSet<Bytes>,
}

impl RefusalLog {
    pub fn log(&mut self, Refusal { subject, maximum, value, needed }: &Refusal) {
        if self.admits(subject, Instant::now()) {
            let (prefix, name, maximum) = (subject.escape_ascii(), maximum.name(), value);
            tracing::warn!(%prefix, exceeded = name, maximum, needed, "prefix quota exceeded; see `etcdctl quota list`");
        }
    }

    fn admits(&mut self, prefix: &Bytes, now: Instant) -> bool {
        if self.window_start.is_none_or(|start| now - start >= WINDOW) {
            self.window_start = Some(now);
            self.logged.clear();
        }
        self.logged.insert(prefix.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_prefix_is_logged_once_per_window() {
        let (mut log, start) = (RefusalLog::default(), Instant::now());
        for now in [start, start + WINDOW] {
            assert_eq!(["a", "a", "b", "a"].map(|prefix| log.admits(&prefix.into(), now)), [true, false, true, false]);
        }
    }
}
