//! The oldest revision that watchers still need, so that an automatic compaction can spare it.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A reader that makes no progress for this long is stalled, and its history is no longer kept for it.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Stands for "no revision" in a minimum of revisions.
pub(super) const NONE: i64 = i64::MAX;

/// The position of one reader. Only the rare queries read the clock, not the delivery of events.
#[derive(Debug)]
pub(super) struct Needed {
    revision: AtomicI64,
    /// The result of the last query, and the time of the first query with that result.
    observed: Mutex<Option<(i64, Instant)>>,
}

impl Default for Needed {
    fn default() -> Self {
        Self { revision: AtomicI64::new(NONE), observed: Mutex::default() }
    }
}

impl Needed {
    pub(super) fn set(&self, revision: i64) {
        self.revision.store(revision, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> i64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Returns the lower of this position and `other`, unless the reader is stalled there.
    pub(super) fn unless_stalled(&self, other: i64, now: Instant) -> i64 {
        let (revision, mut observed) = (self.get().min(other), self.observed.lock());
        observed.take_if(|(earlier, _)| *earlier != revision);
        let (_, since) = observed.get_or_insert((revision, now));
        if now.saturating_duration_since(*since) < STALL_TIMEOUT { revision } else { NONE }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::watch::{Cursor, Filters, History, Hub, MemoryHistory, Options, Range, WatchSpec};

    struct Member {
        store: Arc<MemoryHistory>,
        hub: Hub,
    }

    impl Member {
        /// Streams take one revision in each step, for lack of memory for more, and lagging ones read it from the store.
        fn new() -> Self {
            let store = Arc::new(MemoryHistory::default());
            let options = Options { ring_bytes: 1, batch_bytes: 1, budget_bytes: 0, ..Options::default() };
            Self { hub: Hub::new(options, store.revision()), store }
        }

        fn write(&self, times: usize) {
            (0..times).for_each(|_| self.hub.publish(Vec::from_iter(self.store.write(&[(b"a", Some(b"value"))]))));
        }

        fn watch(&self, key: &'static [u8], range_end: &'static [u8], start_revision: i64) -> Cursor {
            let range = Range::from_request(Bytes::from_static(key), Bytes::from_static(range_end)).unwrap();
            let filters = Filters::default();
            let spec = WatchSpec { range, start_revision, filters, prev_kv: false, fragment: false };
            let mut cursor = Cursor::new(&self.hub, self.store.clone());
            cursor.watch(0, spec).unwrap();
            cursor
        }

        fn oldest(&self, now: Instant) -> Option<i64> {
            self.hub.oldest_needed(self.store.compact_revision(), now)
        }
    }

    #[tokio::test]
    async fn watcher_needs_its_first_undelivered_revision() {
        let (member, now) = (Member::new(), Instant::now());
        assert_eq!(member.oldest(now), None);
        let (_idle, mut cursor) = (member.watch(b"other", b"", 0), member.watch(b"a", b"", 0));
        member.write(9);
        for revision in 2..=11 {
            assert_eq!(member.oldest(now), Some(revision));
            while cursor.has_work() && cursor.advance().await.unwrap().is_empty() {}
        }
        let _late = member.watch(b"a", b"", 5);
        assert_eq!(member.oldest(now), Some(5));
        member.store.compact(6);
        assert_eq!(member.oldest(now), Some(11), "it is too late for that watcher");
    }

    #[tokio::test]
    async fn stalled_watcher_needs_nothing_until_it_reads_again() {
        let (member, now) = (Member::new(), Instant::now());
        member.write(9);
        let mut cursor = member.watch(b"a", b"", 2);
        assert_eq!([now, now + STALL_TIMEOUT].map(|at| member.oldest(at)), [Some(2), None]);
        cursor.advance().await.unwrap();
        assert_eq!(member.oldest(now + STALL_TIMEOUT), Some(3));
    }

    #[test]
    fn only_watcher_of_all_keys_keeps_its_position_while_it_reconnects() {
        let member = Member::new();
        member.write(9);
        drop(member.watch(b"a", b"", 2));
        assert_eq!(member.oldest(Instant::now()), None);
        drop(member.watch(b"\0", b"\0", 4));
        let now = Instant::now();
        assert_eq!([now, now + STALL_TIMEOUT].map(|at| member.oldest(at)), [Some(4), None]);
        let _resumed = member.watch(b"\0", b"\0", 7);
        assert_eq!(member.oldest(now), Some(7));
    }
}
