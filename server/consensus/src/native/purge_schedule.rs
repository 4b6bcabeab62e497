//! Decides how far to purge the log.
//!
//! openraft delays a whole purge until no append stream needs any of it. If the target kept moving, a follower with a
//! steady lag would prevent all purges.

use super::snapshot_schedule::Progress;
use crate::storage::wal_limit::WalExcess;

pub struct PurgeSchedule {
    catchup_entries: u64,
    min_entries: u64,
    /// The last index that [`Self::next`] has returned.
    scheduled: u64,
}

impl PurgeSchedule {
    pub fn new(catchup_entries: u64, min_entries: u64) -> Self {
        Self { catchup_entries, min_entries, scheduled: 0 }
    }

    /// Returns the index through which to purge now.
    pub fn next(&mut self, progress: Progress, excess: WalExcess, purged: u64) -> Option<u64> {
        if self.is_pending(purged) && excess.overdue_index <= self.scheduled {
            return None;
        }
        let by_count = progress.snapshot.saturating_sub(self.catchup_entries);
        let is_count_due = !progress.is_log_needed && by_count >= purged + self.min_entries;
        let index = excess.index.min(progress.snapshot).max(if is_count_due { by_count } else { 0 });
        (index > purged.max(self.scheduled)).then(|| {
            self.scheduled = index;
            index
        })
    }

    pub fn is_pending(&self, purged: u64) -> bool {
        purged < self.scheduled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_moves_only_after_purge_or_once_overdue() {
        let mut schedule = PurgeSchedule::new(10, 5);
        for step @ (snapshot, is_log_needed, (index, overdue_index), purged, expected) in [
            (14, false, (0, 0), 0, None),
            (20, false, (0, 0), 0, Some(10)),
            // A follower delays that purge.
            (40, false, (20, 10), 0, None),
            (40, false, (21, 11), 0, Some(30)),
            // It gets a snapshot.
            (90, true, (35, 35), 30, Some(35)),
            (90, false, (95, 35), 35, Some(90)),
        ] {
            let progress = Progress { applied: 100, snapshot, is_log_needed };
            assert_eq!(schedule.next(progress, WalExcess { index, overdue_index }, purged), expected, "{step:?}");
        }
    }
}
